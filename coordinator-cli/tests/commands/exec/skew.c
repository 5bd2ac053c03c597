// A preloaded library that adds SKEW_SECONDS to the wall clock. Monotonic clocks are unaffected.

#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        time->tv_sec += SKEW_SECONDS;
    }
    return result;
}
