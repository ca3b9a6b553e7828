/* LD_PRELOAD library that lets the harness step a running program's wall clock.

It wraps libc's wall-clock functions and adds an offset in seconds from a mapped file, which harness/cluster/ld_preload.py
updates. The monotonic clock is unaffected. An absolute deadline is translated when a wait begins or a timer is set, so a
step neither extends nor ends a wait in progress.

The library is built on the host, but may be loaded by another glibc or by musl. It must call nothing that they lack. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

/* Distinguishes wall-clock deadlines (later than this) from those on other clocks (earlier). */
enum { YEAR_2001_S = 1000000000 };

/* The clock of a condition variable or a timer, which cannot be queried. The size of the deadline decides. */
enum { UNKNOWN_CLOCK = CLOCK_REALTIME };

static const volatile int64_t *ahead_s;
static int is_vdso_patched; /* in a Go program, libc's readings already have the offset; see vdso.py */
static int (*real_gettime)(clockid_t, struct timespec *);
static long (*real_syscall)(long, ...);

/* Return the function that the program would call without this library, or NULL.

Before glibc 2.36, RTLD_NEXT gives the oldest version of a symbol. Those of pthread_cond_timedwait and timer_settime
expect other types. So RTLD_NEXT only selects the library, whose own handle then gives the default version. */
static void *find_next(const char *name) {
    void *function = dlsym(RTLD_NEXT, name);
    Dl_info owner;
    void *library = function && dladdr(function, &owner) ? dlopen(owner.dli_fname, RTLD_LAZY | RTLD_NOLOAD) : NULL;
    if (library) {
        function = dlsym(library, name) ?: function;
        dlclose(library);
    }
    dlerror(); /* the program must not take a failed lookup for one of its own */
    return function;
}

__attribute__((constructor)) static void init(void) {
    real_syscall = find_next("syscall");
    real_gettime = find_next("clock_gettime");

    const char *path = getenv("STEPPED_CLOCK");
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0)
        return;
    void *page = mmap(NULL, sizeof *ahead_s, PROT_READ, MAP_SHARED, fd, 0);
    close(fd);
    const char *vdso = (const char *)getauxval(AT_SYSINFO_EHDR);
    is_vdso_patched = vdso && memcmp(vdso + EI_PAD, "stepped", EI_NIDENT - EI_PAD) == 0;
    if (page != MAP_FAILED)
        ahead_s = page;
}

/* Return the seconds by which a clock of the program is ahead of the kernel's. */
static int64_t offset_s(clockid_t clock) {
    int is_wall_clock = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE || clock == CLOCK_REALTIME_ALARM ||
                        clock == CLOCK_TAI;
    return ahead_s && is_wall_clock ? *ahead_s : 0;
}

/* --- readings --- */

/* Memory allocators call this before the constructor has run. */
int clock_gettime(clockid_t clock, struct timespec *now) {
    if (!real_gettime)
        return (int)syscall(SYS_clock_gettime, clock, now);

    int failed = real_gettime(clock, now);
    if (!failed && !is_vdso_patched)
        now->tv_sec += offset_s(clock);
    return failed;
}

/* Wrappers have names of their own in C. Otherwise libc's headers would let the compiler drop the checks for NULL. */
int wrap_gettimeofday(struct timeval *now, struct timezone *zone) __asm__("gettimeofday");
int wrap_gettimeofday(struct timeval *now, struct timezone *zone) {
    struct timespec exact;
    clock_gettime(CLOCK_REALTIME, &exact);
    if (now)
        *now = (struct timeval){exact.tv_sec, exact.tv_nsec / 1000};
    if (zone)
        *zone = (struct timezone){0, 0}; /* the kernel time zone is obsolete */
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

/* --- deadlines --- */

typedef const struct timespec *Deadline;
typedef const struct itimerspec *Setting;

/* Translate a deadline from the stepped clock to the kernel's. The result may point to "copy". */
static Deadline real_deadline(clockid_t clock, Deadline until, struct timespec *copy) {
    int64_t by_s = offset_s(clock);
    if (!by_s || !until || until->tv_sec <= YEAR_2001_S)
        return until;

    *copy = *until;
    if (__builtin_sub_overflow(until->tv_sec, by_s, &copy->tv_sec))
        return until; /* the largest time means "never" */
    return copy;
}

/* The same for a timer. TFD_TIMER_ABSTIME has the value of TIMER_ABSTIME. */
static Setting real_setting(int flags, Setting setting, struct itimerspec *copy) {
    if (!setting || !(flags & TIMER_ABSTIME))
        return setting;

    copy->it_interval = setting->it_interval;
    copy->it_value = *real_deadline(UNKNOWN_CLOCK, &setting->it_value, &copy->it_value);
    return copy;
}

#define DEADLINE(clock, until) real_deadline(clock, until, &(struct timespec){0})
#define SETTING(flags, setting) real_setting(flags, setting, &(struct itimerspec){0})

/* Define a function that passes "arguments" to the real one. It returns "failure" if the C library has none.

The lookup is not safe in a signal handler, so a constructor does it. Another library's constructor may come earlier. */
#define WRAP(type, name, failure, parameters, arguments)                                                               \
    static type(*real_##name) parameters;                                                                              \
    __attribute__((constructor)) static void find_##name(void) { real_##name = find_next(#name); }                     \
    type wrap_##name parameters __asm__(#name);                                                                        \
    type wrap_##name parameters {                                                                                      \
        if (!real_##name)                                                                                              \
            find_##name();                                                                                             \
        if (real_##name)                                                                                               \
            return real_##name arguments;                                                                              \
        errno = ENOSYS;                                                                                                \
        return failure;                                                                                                \
    }

#define WRAP_TIMED_LOCK(name, failure)                                                                                 \
    WRAP(int, name, failure, (void *lock, Deadline until), (lock, DEADLINE(CLOCK_REALTIME, until)))
#define WRAP_CLOCK_LOCK(name, failure)                                                                                 \
    WRAP(int, name, failure, (void *lock, clockid_t clock, Deadline until), (lock, clock, DEADLINE(clock, until)))

enum { THRD_ERROR = 2 }; /* of threads.h, which older hosts lack */

WRAP_TIMED_LOCK(pthread_mutex_timedlock, ENOSYS)
WRAP_TIMED_LOCK(pthread_rwlock_timedrdlock, ENOSYS)
WRAP_TIMED_LOCK(pthread_rwlock_timedwrlock, ENOSYS)
WRAP_TIMED_LOCK(sem_timedwait, -1)
WRAP_TIMED_LOCK(mtx_timedlock, THRD_ERROR)
WRAP_CLOCK_LOCK(pthread_mutex_clocklock, ENOSYS)
WRAP_CLOCK_LOCK(pthread_rwlock_clockrdlock, ENOSYS)
WRAP_CLOCK_LOCK(pthread_rwlock_clockwrlock, ENOSYS)
WRAP_CLOCK_LOCK(sem_clockwait, -1)

WRAP(int, pthread_cond_timedwait, ENOSYS, (void *condition, void *mutex, Deadline until),
     (condition, mutex, DEADLINE(UNKNOWN_CLOCK, until)))
WRAP(int, pthread_cond_clockwait, ENOSYS, (void *condition, void *mutex, clockid_t clock, Deadline until),
     (condition, mutex, clock, DEADLINE(clock, until)))
WRAP(int, cnd_timedwait, THRD_ERROR, (void *condition, void *mutex, Deadline until),
     (condition, mutex, DEADLINE(CLOCK_REALTIME, until)))

WRAP(int, pthread_timedjoin_np, ENOSYS, (pthread_t thread, void **result, Deadline until),
     (thread, result, DEADLINE(CLOCK_REALTIME, until)))
WRAP(int, pthread_clockjoin_np, ENOSYS, (pthread_t thread, void **result, clockid_t clock, Deadline until),
     (thread, result, clock, DEADLINE(clock, until)))

WRAP(int, mq_timedsend, -1, (int queue, const char *message, size_t size, unsigned priority, Deadline until),
     (queue, message, size, priority, DEADLINE(CLOCK_REALTIME, until)))
WRAP(ssize_t, mq_timedreceive, -1, (int queue, char *message, size_t size, unsigned *priority, Deadline until),
     (queue, message, size, priority, DEADLINE(CLOCK_REALTIME, until)))

WRAP(int, clock_nanosleep, ENOSYS, (clockid_t clock, int flags, Deadline until, struct timespec *left),
     (clock, flags, flags & TIMER_ABSTIME ? DEADLINE(clock, until) : until, left))
WRAP(int, timer_settime, -1, (timer_t timer, int flags, Setting setting, struct itimerspec *old),
     (timer, flags, SETTING(flags, setting), old))
WRAP(int, timerfd_settime, -1, (int timer, int flags, Setting setting, struct itimerspec *old),
     (timer, flags, SETTING(flags, setting), old))

/* --- syscall(2), through which libstdc++ and Abseil wait on futexes --- */

#if defined(__x86_64__) || defined(__aarch64__)

/* See futex(2). The headers of older kernels lack some of these. */
enum { FUTEX_LOCK_PI = 6, FUTEX_WAIT_BITSET = 9, FUTEX_WAIT_REQUEUE_PI = 11, FUTEX_LOCK_PI2 = 13 };
enum { FUTEX_COMMAND_MASK = 127, FUTEX_CLOCK_REALTIME = 256 };
enum { NR_FUTEX_WAITV = 449, NR_FUTEX_WAIT = 455 };

/* Memory allocators call syscall before the constructor has run, and a lookup could call them back. */
static long call_kernel(long number, const long *arguments) {
    long result;
#ifdef __x86_64__
    register long r10 __asm__("r10") = arguments[3];
    register long r8 __asm__("r8") = arguments[4];
    register long r9 __asm__("r9") = arguments[5];
    __asm__ volatile("syscall"
                     : "=a"(result)
                     : "a"(number), "D"(arguments[0]), "S"(arguments[1]), "d"(arguments[2]), "r"(r10), "r"(r8), "r"(r9)
                     : "rcx", "r11", "memory");
#else
    register long x0 __asm__("x0") = arguments[0];
    register long x1 __asm__("x1") = arguments[1];
    register long x2 __asm__("x2") = arguments[2];
    register long x3 __asm__("x3") = arguments[3];
    register long x4 __asm__("x4") = arguments[4];
    register long x5 __asm__("x5") = arguments[5];
    register long x8 __asm__("x8") = number;
    __asm__ volatile("svc 0" : "+r"(x0) : "r"(x1), "r"(x2), "r"(x3), "r"(x4), "r"(x5), "r"(x8) : "memory");
    result = x0;
#endif
    if (result >= 0 || result < -4095) /* the kernel returns errors as small negative numbers */
        return result;
    errno = (int)-result;
    return -1;
}

static int has_wall_clock_deadline(int futex_operation) {
    int command = futex_operation & FUTEX_COMMAND_MASK;
    if (command == FUTEX_WAIT_BITSET || command == FUTEX_WAIT_REQUEUE_PI || command == FUTEX_LOCK_PI2)
        return futex_operation & FUTEX_CLOCK_REALTIME;
    return command == FUTEX_LOCK_PI;
}

static void translate(clockid_t clock, long *deadline, struct timespec *copy) {
    *deadline = (long)real_deadline(clock, (Deadline)*deadline, copy);
}

static void translate_deadline(long number, long *arguments, struct itimerspec *copy) {
    switch (number) {
    case SYS_futex:
        if (has_wall_clock_deadline((int)arguments[1]))
            translate(CLOCK_REALTIME, &arguments[3], &copy->it_value);
        break;
    case NR_FUTEX_WAITV:
        translate((clockid_t)arguments[4], &arguments[3], &copy->it_value);
        break;
    case NR_FUTEX_WAIT:
        translate((clockid_t)arguments[5], &arguments[4], &copy->it_value);
        break;
    case SYS_clock_nanosleep:
        if (arguments[1] & TIMER_ABSTIME)
            translate((clockid_t)arguments[0], &arguments[2], &copy->it_value);
        break;
    case SYS_mq_timedsend:
    case SYS_mq_timedreceive:
        translate(CLOCK_REALTIME, &arguments[4], &copy->it_value);
        break;
    case SYS_timer_settime:
    case SYS_timerfd_settime:
        arguments[2] = (long)real_setting((int)arguments[1], (Setting)arguments[2], copy);
        break;
    }
}

/* Like libc's function, this passes on six arguments, however many the caller has given. */
long wrap_syscall(long number, long a, long b, long c, long d, long e, long f) __asm__("syscall");
long wrap_syscall(long number, long a, long b, long c, long d, long e, long f) {
    long arguments[] = {a, b, c, d, e, f};
    if (!real_syscall)
        return call_kernel(number, arguments);

    /* A program must get its readings and its deadlines on the same clock. */
    if (number == SYS_gettimeofday)
        return wrap_gettimeofday((struct timeval *)a, (struct timezone *)b);
#ifdef SYS_time
    if (number == SYS_time)
        return time((time_t *)a);
#endif

    struct itimerspec copy;
    translate_deadline(number, arguments, &copy);
    long result = real_syscall(number, a, b, arguments[2], arguments[3], arguments[4], f);
    if (number == SYS_clock_gettime && result == 0)
        ((struct timespec *)b)->tv_sec += offset_s((clockid_t)a);
    return result;
}

#endif
