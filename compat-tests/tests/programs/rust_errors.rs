//! What the compiler tells a Rust service whose answer has no codec.

use std::process::Command;

use compat_tests::native::root;

/// Compiles `codec.rs` alone, which needs only the standard library, beside a use of `answer`.
fn errors_for(answer: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    std::fs::copy(root().join("rsl-core/src/replicated/codec.rs"), directory.path().join("codec.rs"))
        .unwrap();
    let service = format!(
        "pub mod codec;
         pub trait Application {{ type Answer: codec::Codec; }}
         pub struct Refusal;
         impl Application for () {{ type Answer = {answer}; }}"
    );
    let file = directory.path().join("service.rs");
    std::fs::write(&file, service).unwrap();
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "--crate-type=lib", "--emit=metadata", "--out-dir"]).arg(directory.path());
    String::from_utf8(rustc.arg(file).current_dir(root()).output().unwrap().stderr).unwrap()
}

#[test]
fn a_type_without_a_codec_is_told_how_to_get_one() {
    assert_eq!(errors_for("Result<u32, bool>"), "");
    let own = errors_for("Result<u64, Refusal>");
    assert!(
        own.contains("`Refusal` cannot be a command or an answer") && own.contains("json_codec!"),
        "{own}"
    );
    let foreign = errors_for("Vec<String>");
    assert!(foreign.contains("newtype, such as `struct Wrapper(Vec<String>);`"), "{foreign}");
}
