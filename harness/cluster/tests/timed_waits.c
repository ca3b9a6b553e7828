/* Waits for WAIT_NS in every way that takes a deadline, and prints for each whether that was "early", "punctual" or
"late". All waits run at once, each in a process of its own. */

#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <linux/futex.h>
#include <mqueue.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <threads.h>
#include <time.h>
#include <unistd.h>

enum { WAIT_NS = 200000000, SECOND_NS = 1000000000, PATIENCE_S = 20 };

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t condition = PTHREAD_COND_INITIALIZER;
static pthread_rwlock_t rwlock = PTHREAD_RWLOCK_INITIALIZER;
static sem_t semaphore;
static mtx_t c11_mutex;
static cnd_t c11_condition;
static int word;
static char message[8];

static const char *name;
static struct timespec until;
static struct itimerspec setting;

static long long monotonic_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (long long)now.tv_sec * SECOND_NS + now.tv_nsec;
}

static void report(const char *outcome) {
    dprintf(1, "%s %s\n", name, outcome);
    _exit(0);
}

static void report_late(int unused) { report("late"); }

static void set_deadline(void) {
    until.tv_sec += (until.tv_nsec + WAIT_NS) / SECOND_NS;
    until.tv_nsec = (until.tv_nsec + WAIT_NS) % SECOND_NS;
    setting.it_value = until;
}

static void *hold_locks(void *unused) {
    pthread_rwlock_wrlock(&rwlock);
    sem_post(&semaphore);
    pause();
    return unused;
}

static pthread_t holder(void) {
    pthread_t thread;
    pthread_create(&thread, NULL, hold_locks, NULL);
    sem_wait(&semaphore);
    return thread;
}

static void *signal_later(void *unused) {
    usleep(WAIT_NS / 1000);
    pthread_mutex_lock(&mutex);
    pthread_cond_signal(&condition);
    pthread_mutex_unlock(&mutex);
    return unused;
}

static void wait_for_signal(void) {
    pthread_t thread;
    pthread_create(&thread, NULL, signal_later, NULL);
    pthread_cond_timedwait(&condition, &mutex, &(struct timespec){LONG_MAX, 0});
}

static void wait_on_condition(clockid_t clock) {
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, clock);
    pthread_cond_init(&condition, &attributes);
    pthread_cond_timedwait(&condition, &mutex, &until);
}

static mqd_t full_or_empty_queue(int is_full) {
    char path[40];
    snprintf(path, sizeof path, "/timed-waits-%d", getpid());
    mqd_t queue = mq_open(path, O_CREAT | O_RDWR, 0600, &(struct mq_attr){.mq_maxmsg = 1, .mq_msgsize = 8});
    mq_unlink(path);
    if (is_full)
        mq_send(queue, message, 1, 0);
    return queue;
}

static void wait_for_timer(clockid_t clock, int flags) {
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGUSR1);
    sigprocmask(SIG_BLOCK, &signals, NULL);

    timer_t timer;
    timer_create(clock, &(struct sigevent){.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGUSR1}, &timer);
    if (timer_settime(timer, flags, &setting, NULL) == 0)
        sigwaitinfo(&signals, NULL);
}

static void wait_for_timerfd(clockid_t clock, int flags, int uses_syscall) {
    int timer = timerfd_create(clock, 0);
    if (uses_syscall)
        syscall(SYS_timerfd_settime, timer, flags, &setting, NULL);
    else
        timerfd_settime(timer, flags, &setting, NULL);
    read(timer, message, 8);
}

/* "read_clock" puts the present into "until". It stays zero for a relative wait. */
#define CHECK(label, read_clock, wait)                                                                                 \
    if (!fork()) {                                                                                                     \
        name = label;                                                                                                  \
        alarm(PATIENCE_S);                                                                                             \
        long long began_ns = monotonic_ns();                                                                           \
        read_clock;                                                                                                    \
        set_deadline();                                                                                                \
        wait;                                                                                                          \
        report(monotonic_ns() - began_ns < WAIT_NS / 2 ? "early" : "punctual");                                        \
    }

#define WALL(label, wait) CHECK(label, clock_gettime(CLOCK_REALTIME, &until), wait)
#define BOTH(label, wait)                                                                                              \
    for (clockid_t clock = CLOCK_REALTIME; clock <= CLOCK_MONOTONIC; clock++)                                          \
    CHECK(clock == CLOCK_REALTIME ? label : label "/monotonic", clock_gettime(clock, &until), wait)

int main(void) {
    signal(SIGALRM, report_late);
    gettimeofday(NULL, &(struct timezone){0});
    sem_init(&semaphore, 0, 0);
    pthread_mutex_lock(&mutex);
    mtx_init(&c11_mutex, mtx_timed);
    mtx_lock(&c11_mutex);
    cnd_init(&c11_condition);

    WALL("signal", wait_for_signal());
    BOTH("pthread_cond_timedwait", wait_on_condition(clock));
    BOTH("pthread_cond_clockwait", pthread_cond_clockwait(&condition, &mutex, clock, &until));
    WALL("pthread_mutex_timedlock", pthread_mutex_timedlock(&mutex, &until));
    BOTH("pthread_mutex_clocklock", pthread_mutex_clocklock(&mutex, clock, &until));
    WALL("pthread_rwlock_timedrdlock", holder(); pthread_rwlock_timedrdlock(&rwlock, &until));
    WALL("pthread_rwlock_timedwrlock", holder(); pthread_rwlock_timedwrlock(&rwlock, &until));
    BOTH("pthread_rwlock_clockrdlock", holder(); pthread_rwlock_clockrdlock(&rwlock, clock, &until));
    BOTH("pthread_rwlock_clockwrlock", holder(); pthread_rwlock_clockwrlock(&rwlock, clock, &until));
    WALL("pthread_timedjoin_np", pthread_timedjoin_np(holder(), NULL, &until));
    BOTH("pthread_clockjoin_np", pthread_clockjoin_np(holder(), NULL, clock, &until));
    WALL("sem_timedwait", sem_timedwait(&semaphore, &until));
    BOTH("sem_clockwait", sem_clockwait(&semaphore, clock, &until));
    WALL("mtx_timedlock", mtx_timedlock(&c11_mutex, &until));
    WALL("cnd_timedwait", cnd_timedwait(&c11_condition, &c11_mutex, &until));
    WALL("mq_timedsend", mq_timedsend(full_or_empty_queue(1), message, 1, 0, &until));
    WALL("mq_timedreceive", mq_timedreceive(full_or_empty_queue(0), message, 8, NULL, &until));
    BOTH("clock_nanosleep", clock_nanosleep(clock, TIMER_ABSTIME, &until, NULL));
    BOTH("timer_settime", wait_for_timer(clock, TIMER_ABSTIME));
    BOTH("timerfd_settime", wait_for_timerfd(clock, TFD_TIMER_ABSTIME, 0));
    CHECK("clock_nanosleep/relative", , clock_nanosleep(CLOCK_REALTIME, 0, &until, NULL));
    CHECK("timerfd_settime/relative", , wait_for_timerfd(CLOCK_REALTIME, 0, 0));

    BOTH("SYS_futex", syscall(SYS_futex, &word, FUTEX_WAIT_BITSET | (clock ? 0 : FUTEX_CLOCK_REALTIME), 0, &until, 0, -1));
    WALL("SYS_futex/lock", word = getppid(); syscall(SYS_futex, &word, FUTEX_LOCK_PI, 0, &until));
    CHECK("SYS_futex/relative", , syscall(SYS_futex, &word, FUTEX_WAIT, 0, &until));
    WALL("SYS_mq_timedreceive", syscall(SYS_mq_timedreceive, full_or_empty_queue(0), message, 8L, NULL, &until));
    BOTH("SYS_clock_nanosleep", syscall(SYS_clock_nanosleep, clock, TIMER_ABSTIME, &until, NULL));
    BOTH("SYS_timerfd_settime", wait_for_timerfd(clock, TFD_TIMER_ABSTIME, 1));
    CHECK("SYS_clock_gettime", syscall(SYS_clock_gettime, CLOCK_REALTIME, &until), sem_timedwait(&semaphore, &until));
    CHECK("SYS_gettimeofday", syscall(SYS_gettimeofday, &until, NULL); until.tv_nsec *= 1000,
          sem_timedwait(&semaphore, &until));

    while (wait(NULL) > 0) {
    }
}
