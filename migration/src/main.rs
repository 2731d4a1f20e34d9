//! The program `rsl`. All of its code is in the library, which tests use too.

fn main() -> std::process::ExitCode {
    migration::main()
}
