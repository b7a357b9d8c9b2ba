/*
 * Replaces the kernel's random bytes with a sequence that $COFFER_SIMULATION_SEED determines. UUIDs, keys, retry
 * jitter, the order of hash maps and the branch that tokio::select! tries first all derive from them.
 * The simulation runs one thread at a time, so the state needs no lock.
 */
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/types.h>

long __real_syscall(long number, ...);

ssize_t getrandom(void *buffer, size_t length, unsigned flags) {
    static uint64_t state;
    static int seeded;
    if (!seeded) {
        const char *seed = getenv("COFFER_SIMULATION_SEED");
        if (!seed) return __real_syscall(SYS_getrandom, buffer, length, flags);
        state = strtoull(seed, NULL, 10) << 32;
        seeded = 1;
    }
    for (size_t at = 0; at < length; at++) {
        /* SplitMix64 */
        uint64_t mixed = state += 0x9e3779b97f4a7c15;
        mixed = (mixed ^ mixed >> 30) * 0xbf58476d1ce4e5b9;
        mixed = (mixed ^ mixed >> 27) * 0x94d049bb133111eb;
        ((unsigned char *)buffer)[at] = (mixed ^ mixed >> 31) >> 56;
    }
    return length;
}

long __wrap_syscall(long number, ...) {
    long given[6];
    va_list arguments;
    va_start(arguments, number);
    for (int at = 0; at < 6; at++) given[at] = va_arg(arguments, long);
    va_end(arguments);
    /* mimalloc passes a flag. It asks when a thread starts, before that thread has its turn, so it gets real bytes. */
    if (number == SYS_getrandom && given[2] == 0) return getrandom((void *)given[0], given[1], given[2]);
    return __real_syscall(number, given[0], given[1], given[2], given[3], given[4], given[5]);
}
