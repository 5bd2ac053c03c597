//! The demo. Run it with `cargo run -p coordinator-demo`.

fn main() -> std::process::ExitCode {
    coordinator_demo::main()
}
