// A preloaded library that makes time pass SLOWDOWN times more slowly for a process.
//
// Valgrind runs one thread at a time, and pauses all of them to translate code or write a profile.
// In real time, a node takes such a pause for a stall and fences itself. Its timers and samples
// would also count many times more for each command than at full speed.
//
// ORIGIN is the Unix time in seconds at which the wall clock is right. All nodes share it.
#define _GNU_SOURCE
#include <limits.h>
#include <stddef.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const long SLOWDOWN = 10;
static const long SECOND = 1000000000;

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (syscall(SYS_clock_gettime, clock, time) != 0) return -1;
    long origin = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE ? ORIGIN : 0;
    unsigned long elapsed = (time->tv_sec - origin) * SECOND + time->tv_nsec;
    time->tv_sec = origin + elapsed / SLOWDOWN / SECOND;
    time->tv_nsec = elapsed / SLOWDOWN % SECOND;
    return 0;
}

int epoll_wait(int epoll, struct epoll_event *events, int capacity, int millis) {
    int timeout = millis > 0 && millis < INT_MAX / SLOWDOWN ? millis * SLOWDOWN : millis;
    return epoll_pwait(epoll, events, capacity, timeout, NULL);
}
