//! The program behind `cargo xtask bench availability`.

#[cfg(target_os = "linux")]
fn main() -> anyhow::Result<()> {
    coordinator_availability::bench::run()
}

#[cfg(not(target_os = "linux"))]
fn main() -> Result<(), &'static str> {
    Err("this benchmark requires Linux")
}
