"""Gives the stackd of a lab's host a wall clock that can jump; the machine's clock stays.

Time namespaces do not cover the wall clock, so a preloaded library adds an offset that it reads from a
mapped file. Monotonic time and the times of files are real. libfaketime does not serve: with real
monotonic time it makes `time.sleep` fail.
"""

import struct
from pathlib import Path

from tools.lab.host import Host, LabError, run

_OFFSET_NS = struct.Struct("=q")


def make_clock(host: Host) -> None:
    """Build the library, and let the clock show the machine's time."""
    source = host.directory / "clock.c"
    source.write_text(_LIBRARY)
    run(
        "cc", "-O1", "-shared", "-fPIC", "-o", str(host.directory / "clock.so"), str(source), "-ldl"
    )
    _offset_file(host).write_bytes(_OFFSET_NS.pack(0))


def has_clock(host: Host) -> bool:
    """Whether a host's stackd is started with a clock of its own."""
    return _offset_file(host).exists()


def set_offset(host: Host, offset_s: float) -> None:
    """Put the clock so far ahead of the machine's, or behind it, at once."""
    if not has_clock(host):
        raise LabError(f"{host.name} has the machine's clock; call give_clock first")
    with _offset_file(host).open("r+b") as file:  # in place: processes have mapped it
        file.write(_OFFSET_NS.pack(round(offset_s * 1e9)))


def remove_clock(host: Host) -> None:
    """Return to the machine's time, in processes that run too."""
    if has_clock(host):
        set_offset(host, 0)
        _offset_file(host).unlink()


def clock_variables(host: Host) -> dict[str, str]:
    """The variables that give a program the host's clock; none if it has the machine's."""
    if not has_clock(host):
        return {}
    return {"LD_PRELOAD": str(host.directory / "clock.so"), "LAB_CLOCK": str(_offset_file(host))}


def _offset_file(host: Host) -> Path:
    return host.directory / "clock"


_LIBRARY = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const int64_t none, *volatile offset_ns = &none;

__attribute__((constructor)) static void map_offset(void) {
    const char *path = getenv("LAB_CLOCK");
    int file = path ? open(path, O_RDONLY) : -1;
    if (file < 0) return;
    void *mapped = mmap(0, sizeof none, PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) offset_ns = mapped;
    close(file);
}

static void shift(struct timespec *at, int64_t by_ns) {
    __int128 ns = (__int128)at->tv_sec * 1000000000 + at->tv_nsec + by_ns;
    if (ns < 0) ns = 0;
    at->tv_sec = ns / 1000000000;
    at->tv_nsec = ns % 1000000000;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int failed = real(clock, now);
    if (!failed && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        shift(now, *offset_ns);
    return failed;
}

int gettimeofday(struct timeval *now, void *zone) {
    struct timespec exact;
    clock_gettime(CLOCK_REALTIME, &exact);
    now->tv_sec = exact.tv_sec;
    now->tv_usec = exact.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *place) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (place) *place = now.tv_sec;
    return now.tv_sec;
}

/* gRPC waits for moments of the wall clock, which the kernel must be given in its own time. */
long syscall(long number, ...) {
    static long (*real)(long, ...);
    if (!real) real = dlsym(RTLD_NEXT, "syscall");
    long a[6];
    struct timespec until;
    va_list given;
    va_start(given, number);
    for (int i = 0; i < 6; i++) a[i] = va_arg(given, long);
    va_end(given);
    if (number == SYS_futex && (a[1] & FUTEX_CLOCK_REALTIME) && a[3]) {
        until = *(struct timespec *)a[3];
        shift(&until, -*offset_ns);
        a[3] = (long)&until;
    }
    return real(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}
"""
