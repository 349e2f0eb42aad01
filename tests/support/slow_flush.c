/* For LD_PRELOAD: each flush takes as many seconds as the file STATE.flush says, or until that file is gone. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static int flush(const char *name, int fd) {
    const char *state = getenv("POLITY_STATE_DIR");
    char path[PATH_MAX];
    double left_s = 0;
    snprintf(path, sizeof path, "%s.flush", state ? state : "/nowhere");
    FILE *file = fopen(path, "re");
    if (file) {
        if (fscanf(file, "%lf", &left_s) != 1) left_s = 0;
        fclose(file);
    }
    for (; left_s > 0 && !access(path, F_OK); left_s -= 0.02) usleep(20000);
    return ((int (*)(int))dlsym(RTLD_NEXT, name))(fd);
}

int fsync(int fd) { return flush("fsync", fd); }
int fdatasync(int fd) { return flush("fdatasync", fd); }
