/* Preloaded into a server, it makes that server read only 1,500 bytes a second from its clients, for as long as the file
 * TEST_SLOW_WHILE exists. The server keeps answering, but serves less than it is sent. */
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t read(int descriptor, void *buffer, size_t size) {
    const char *flag = getenv("TEST_SLOW_WHILE");
    struct stat status;
    if (flag && access(flag, F_OK) == 0 && fstat(descriptor, &status) == 0 && S_ISSOCK(status.st_mode)) {
        size = size < 150 ? size : 150;
        usleep(100000);
    }
    return syscall(SYS_read, descriptor, buffer, size);
}
