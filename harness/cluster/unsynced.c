/* LD_PRELOAD library that keeps an undo log of unsynced writes, so that a kill can simulate a power failure.

It wraps libc's write and sync functions. Before each write it appends the old bytes to a journal, and after each sync
it records which part of the journal is durable. harness/cluster/unsynced_writes.py rolls back the rest.

Writes that bypass these wrappers (mmap, stdio) cannot be undone, so writable shared mappings are recorded and make the
verdict unknown. A missed sync would discard durable data, so every sync function is wrapped; the harness rejects
io_uring.

All processes of a node share the journal and a spinlock in a mapped file. The wrappers make raw system calls to avoid
recursion. */

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum { WRITTEN = 1, SYNCED = 2, ALL_SYNCED = 3, MAPPED = 4 };

/* A journal record; "old" bytes follow a WRITTEN record. Must match RECORD in unsynced_writes.py. */
struct record {
    uint64_t kind;
    uint64_t inode, born_ns; /* identify a file together, since inode numbers are reused */
    uint64_t offset, old;    /* the overwritten range */
    uint64_t size;           /* file size before a write; journal size before a sync */
};

static const char *journal;

/* State shared by the processes of a node: the lock, and a flag that marks a lost record. */
static volatile struct {
    int lock, damaged;
} *shared;

__attribute__((constructor)) static void init(void) {
    const char *path = getenv("UNSYNCED_LOCK");
    int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    if (fd < 0)
        return;
    void *page = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    if (page != MAP_FAILED) {
        shared = page;
        const char *named = getenv("UNSYNCED_JOURNAL");
        journal = named ? strdup(named) : NULL; /* programs may change their environment */
    }
}

/* A signal handler that writes while its thread has the lock would deadlock, so signals are blocked. */
static void acquire(sigset_t *before) {
    sigset_t all;
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, before);
    while (__sync_lock_test_and_set(&shared->lock, 1))
        sched_yield();
}

static void release(const sigset_t *before) {
    __sync_lock_release(&shared->lock);
    pthread_sigmask(SIG_SETMASK, before, NULL);
}

/* Return whether writes to this descriptor are journaled. Standard output and error are the node's log. */
static int is_file(int fd, struct statx *found) {
    return journal && fd > STDERR_FILENO && syscall(SYS_statx, fd, "", AT_EMPTY_PATH, STATX_BASIC_STATS | STATX_BTIME, found) == 0 &&
           S_ISREG(found->stx_mode);
}

/* Append a record. The journal is reopened each time, because programs close unknown descriptors. */
static void append(struct record *record, const void *old) {
    int fd = syscall(SYS_openat, AT_FDCWD, journal, O_WRONLY | O_APPEND | O_CLOEXEC, 0);
    struct iovec parts[] = {{record, sizeof *record}, {(void *)old, record->old}};
    if (fd < 0 || syscall(SYS_writev, fd, parts, 2) != (long)(sizeof *record + record->old))
        shared->damaged = 1;
    if (fd >= 0)
        syscall(SYS_close, fd);
}

static struct record new_record(uint64_t kind, const struct statx *file) {
    struct record record = {.kind = kind, .inode = file->stx_ino};
    record.born_ns = file->stx_btime.tv_sec * 1000000000ull + file->stx_btime.tv_nsec;
    return record;
}

/* Journal the "count" bytes at "offset" before they are overwritten. An offset of -1 means the file position. */
static void save_old_bytes(int fd, const struct statx *file, off_t offset, size_t count) {
    struct record record = new_record(WRITTEN, file);
    if (syscall(SYS_fcntl, fd, F_GETFL) & O_APPEND)
        offset = file->stx_size;
    else if (offset < 0)
        offset = syscall(SYS_lseek, fd, 0, SEEK_CUR);
    record.offset = offset;
    record.size = file->stx_size;
    void *old = NULL;
    if ((uint64_t)offset < file->stx_size && (old = malloc(count))) {
        /* Reopen the file, because the descriptor may be write-only. */
        char path[40] = "/proc/self/fd/", *end = path + 14, digits[12];
        int length = 0, number = fd;
        do
            digits[length++] = '0' + number % 10;
        while (number /= 10);
        while (length)
            *end++ = digits[--length];
        *end = 0;
        int reading = syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC, 0);
        ssize_t there = reading < 0 ? 0 : syscall(SYS_pread64, reading, old, count, offset);
        record.old = there > 0 ? there : 0;
        if (reading >= 0)
            syscall(SYS_close, reading);
    }
    append(&record, old);
    free(old);
}

static size_t length_of(const struct iovec *parts, int count) {
    size_t sum = 0;
    for (int i = 0; i < count; i++)
        sum += parts[i].iov_len;
    return sum;
}

/* Append a record that has no old bytes. */
static void note(uint64_t kind, const struct statx *file, uint64_t size) {
    struct record record = new_record(kind, file);
    sigset_t signals;
    record.size = size;
    int error = errno;
    acquire(&signals);
    append(&record, NULL);
    release(&signals);
    errno = error;
}

/* Return the current journal size. A sync that starts later covers all writes recorded so far. */
static uint64_t journal_size(void) {
    struct statx found = {0};
    sigset_t signals;
    acquire(&signals);
    syscall(SYS_statx, AT_FDCWD, journal, 0, STATX_SIZE, &found);
    release(&signals);
    return found.stx_size;
}

/* Write under the lock, so that writes and their records are in the same order. */
#define WRITE(offset, count, flags, call)                                                                              \
    struct statx file;                                                                                                 \
    if (!is_file(fd, &file))                                                                                           \
        return call;                                                                                                   \
    sigset_t signals;                                                                                                  \
    acquire(&signals);                                                                                                 \
    is_file(fd, &file); /* its size may have changed meanwhile */                                                      \
    save_old_bytes(fd, &file, offset, count);                                                                          \
    ssize_t done = call;                                                                                               \
    int error = errno;                                                                                                 \
    release(&signals);                                                                                                 \
    if (done >= 0 && ((flags) & (RWF_SYNC | RWF_DSYNC) || syscall(SYS_fcntl, fd, F_GETFL) & O_DSYNC))                  \
        note(SYNCED, &file, journal_size());                                                                           \
    errno = error;                                                                                                     \
    return done;

ssize_t write(int fd, const void *data, size_t count) { WRITE(-1, count, 0, syscall(SYS_write, fd, data, count)) }

ssize_t pwrite64(int fd, const void *data, size_t count, off64_t at) {
    WRITE(at, count, 0, syscall(SYS_pwrite64, fd, data, count, at))
}

ssize_t pwrite(int fd, const void *data, size_t count, off_t at) { return pwrite64(fd, data, count, at); }

ssize_t writev(int fd, const struct iovec *parts, int count) {
    WRITE(-1, length_of(parts, count), 0, syscall(SYS_writev, fd, parts, count))
}

ssize_t pwritev64v2(int fd, const struct iovec *parts, int count, off64_t at, int flags) {
    WRITE(at, length_of(parts, count), flags, syscall(SYS_pwritev2, fd, parts, count, at, 0, flags))
}

ssize_t pwritev2(int fd, const struct iovec *parts, int count, off_t at, int flags) {
    return pwritev64v2(fd, parts, count, at, flags);
}

ssize_t pwritev64(int fd, const struct iovec *parts, int count, off64_t at) {
    WRITE(at, length_of(parts, count), 0, syscall(SYS_pwritev, fd, parts, count, at, 0))
}

ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t at) { return pwritev64(fd, parts, count, at); }

static int sync_file(int fd, long call) {
    struct statx file;
    int is_known = is_file(fd, &file);
    uint64_t size = is_known ? journal_size() : 0;
    int done = syscall(call, fd);
    if (is_known && done == 0)
        note(SYNCED, &file, size);
    return done;
}

int fsync(int fd) { return sync_file(fd, SYS_fsync); }

int fdatasync(int fd) { return sync_file(fd, SYS_fdatasync); }

/* The files that these calls sync are unknown, so all count as synced. */
static void note_all_synced(uint64_t size) {
    struct statx none = {0};
    note(ALL_SYNCED, &none, size);
}

void sync(void) {
    uint64_t size = journal ? journal_size() : 0;
    syscall(SYS_sync);
    if (journal)
        note_all_synced(size);
}

int syncfs(int fd) {
    uint64_t size = journal ? journal_size() : 0;
    int done = syscall(SYS_syncfs, fd);
    if (journal && done == 0)
        note_all_synced(size);
    return done;
}

int msync(void *from, size_t count, int flags) {
    uint64_t size = journal ? journal_size() : 0;
    int done = syscall(SYS_msync, from, count, flags);
    if (journal && done == 0 && flags & MS_SYNC)
        note_all_synced(size);
    return done;
}

void *mmap64(void *at, size_t count, int protection, int flags, int fd, off64_t offset) {
    struct statx file;
    if (protection & PROT_WRITE && flags & MAP_SHARED && !(flags & MAP_ANONYMOUS) && is_file(fd, &file))
        note(MAPPED, &file, 0);
    return (void *)syscall(SYS_mmap, at, count, (long)protection, (long)flags, (long)fd, offset);
}

void *mmap(void *at, size_t count, int protection, int flags, int fd, off_t offset) {
    return mmap64(at, count, protection, flags, fd, offset);
}
