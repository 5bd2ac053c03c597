// Preloaded into the fleet benchmark's servers. While the file SWITCH exists, every flush takes
// 3 ms longer, as it would on a network disk.
#include <sys/syscall.h>
#include <unistd.h>

static int flush(long call, int descriptor) {
    if (access(SWITCH, F_OK) == 0) {
        usleep(3000);
    }
    return syscall(call, descriptor);
}

int fdatasync(int descriptor) { return flush(SYS_fdatasync, descriptor); }

int fsync(int descriptor) { return flush(SYS_fsync, descriptor); }
