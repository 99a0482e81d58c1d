// Preloaded into a member: each sync takes as many milliseconds as the file DELAY_FOLDER/PID says.
// The file is read again while a sync waits, so a test can end a hang.
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { STEP_MS = 50 };

static long read_delay_ms(void) {
    char path[4096];
    long ms = 0;
    snprintf(path, sizeof path, "%s/%d", getenv("DELAY_FOLDER"), getpid());
    FILE *file = fopen(path, "r");
    if (!file) return 0;
    if (fscanf(file, "%ld", &ms) != 1) ms = 0;
    fclose(file);
    return ms;
}

static long read_clock_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

// The delay replaces the sync, so that a busy disk does not add to it.
static int delay(long call, int file) {
    if (read_delay_ms() == 0) return syscall(call, file);
    long began_ms = read_clock_ms();
    while (read_clock_ms() - began_ms < read_delay_ms()) usleep(STEP_MS * 1000);
    return 0;
}

int fsync(int file) { return delay(SYS_fsync, file); }
int fdatasync(int file) { return delay(SYS_fdatasync, file); }
