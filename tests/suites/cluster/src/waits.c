// libfaketime moves the time that is read, and the waits of pthreads with it, but not those of C11's threads, which
// librdkafka uses: set back, they would never wait. In glibc both are the same things under two names.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <sys/syscall.h>
#include <threads.h>
#include <time.h>
#include <unistd.h>

int cnd_timedwait(cnd_t *restrict condition, mtx_t *restrict mutex, const struct timespec *restrict until) {
    switch (pthread_cond_timedwait((pthread_cond_t *)condition, (pthread_mutex_t *)mutex, until)) {
    case 0:
        return thrd_success;
    case ETIMEDOUT:
        return thrd_timedout;
    default:
        return thrd_error;
    }
}

// Only the wall clock goes to libfaketime. mimalloc reads the monotonic clock while it initializes, and libfaketime's own
// initialization allocates, so the two would call each other and crash.
int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*_Atomic next)(clockid_t, struct timespec *);
    if (clock != CLOCK_REALTIME && clock != CLOCK_REALTIME_COARSE) {
        return (int)syscall(SYS_clock_gettime, clock, time);
    }
    if (next == NULL) {
        next = dlsym(RTLD_NEXT, "clock_gettime");
    }
    return next(clock, time);
}
