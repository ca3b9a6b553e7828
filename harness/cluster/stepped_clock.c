/* LD_PRELOAD library that lets the harness step a running program's wall clock.

It wraps libc's wall-clock functions and adds an offset in seconds from a mapped file, which harness/cluster/ld_preload.py
updates. The monotonic clock is unaffected. An absolute deadline is translated when a wait begins, so a step neither
extends nor ends a wait in progress. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

/* Distinguishes wall-clock deadlines (later than this) from monotonic ones (earlier). */
enum { YEAR_2001_S = 1000000000 };

static const volatile int64_t *ahead_s;
static int is_vdso_patched; /* in a Go program, libc's readings already have the offset; see vdso.py */
static int (*real_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void init(void) {
    const char *path = getenv("STEPPED_CLOCK");
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0)
        return;
    void *page = mmap(NULL, sizeof *ahead_s, PROT_READ, MAP_SHARED, fd, 0);
    close(fd);
    real_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    const char *vdso = (const char *)getauxval(AT_SYSINFO_EHDR);
    is_vdso_patched = vdso && memcmp(vdso + EI_PAD, "stepped", EI_NIDENT - EI_PAD) == 0;
    if (page != MAP_FAILED)
        ahead_s = page;
}

/* Memory allocators call this before the constructor has run. */
int clock_gettime(clockid_t clock, struct timespec *now) {
    int failed = real_gettime ? real_gettime(clock, now) : (int)syscall(SYS_clock_gettime, clock, now);
    int is_wall_clock = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE || clock == CLOCK_TAI;
    if (!failed && ahead_s && is_wall_clock && !is_vdso_patched)
        now->tv_sec += *ahead_s;
    return failed;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    struct timespec exact;
    clock_gettime(CLOCK_REALTIME, &exact);
    *now = (struct timeval){exact.tv_sec, exact.tv_nsec / 1000};
    if (zone)
        *(struct timezone *)zone = (struct timezone){0, 0}; /* the kernel time zone is obsolete */
    return 0;
}

time_t time(time_t *result) {
    struct timespec exact;
    clock_gettime(CLOCK_REALTIME, &exact);
    if (result)
        *result = exact.tv_sec;
    return exact.tv_sec;
}

int timespec_get(struct timespec *now, int base) {
    return base == TIME_UTC && clock_gettime(CLOCK_REALTIME, now) == 0 ? base : 0;
}

/* Wrap a timed wait, translating the deadline "until" from the stepped clock to the real one. */
#define WAIT(call, parameters, ...)                                                                                    \
    int call parameters {                                                                                              \
        static int(*real) parameters;                                                                                  \
        if (!real)                                                                                                     \
            real = dlsym(RTLD_NEXT, #call);                                                                            \
        struct timespec end = *until;                                                                                  \
        if (ahead_s && end.tv_sec > YEAR_2001_S)                                                                       \
            end.tv_sec -= *ahead_s;                                                                                    \
        return real(__VA_ARGS__, &end);                                                                                \
    }

WAIT(pthread_cond_timedwait,
     (pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex, const struct timespec *restrict until),
     condition, mutex)
WAIT(pthread_mutex_timedlock, (pthread_mutex_t *restrict mutex, const struct timespec *restrict until), mutex)
WAIT(sem_timedwait, (sem_t *restrict semaphore, const struct timespec *restrict until), semaphore)
