//! Sets the linker flags. On Linux, they route the C calls that open and close descriptors through
//! `src/fork.rs`.

use std::env;

const WRAPPED: [&str; 9] = [
    "accept4",
    "close",
    "epoll_create1",
    "eventfd",
    "fcntl",
    "fcntl64",
    "open",
    "open64",
    "socket",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(wrap_descriptors)");
    let is = |name, value| env::var(name).is_ok_and(|actual| actual == value);
    if is("CARGO_CFG_TARGET_OS", "macos") {
        // The interpreter provides Python's functions. maturin passes this too, but cargo alone doesn't.
        println!("cargo::rustc-link-arg=-Wl,-undefined,dynamic_lookup");
    }
    if is("CARGO_CFG_TARGET_OS", "linux") && is("CARGO_CFG_TARGET_POINTER_WIDTH", "64") {
        println!("cargo::rustc-cfg=wrap_descriptors");
        // Use our wrappers even if the executable exports functions with the same names.
        println!("cargo::rustc-link-arg=-Wl,-Bsymbolic-functions");
        for function in WRAPPED {
            println!("cargo::rustc-link-arg=-Wl,--wrap={function}");
        }
    }
}
