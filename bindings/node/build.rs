//! Sets the linker flags for a Node addon.

fn main() {
    // SQLite's helper threads can outlive the worker that loaded the addon, so it must never be
    // unloaded. With glibc, this passes `-z nodelete`. `napi` also pins the library at run time.
    napi_build::setup();
}
