//! `cargo xtask header`: generates the C headers, from `include/rsl_c.h` the declarations of the C# bindings,
//! and `include/rsl_names.h`.

use anyhow::{Context as _, Result};
use compat_support::{c_header, csharp, header_names};

/// Writes the files. True.
pub(crate) fn run() -> Result<bool> {
    let header = c_header::generate()?;
    let declarations = csharp::generate(&header)?;
    for (path, text) in [
        (c_header::path(), header),
        (csharp::path(), declarations),
        (c_header::replicated_path(), c_header::generate_replicated()?),
    ] {
        std::fs::write(&path, text).with_context(|| path.display().to_string())?;
        println!("{} written", path.display());
    }
    // It names what the one before declares.
    std::fs::write(header_names::path(), header_names::generate()?)?;
    println!("{} written", header_names::path().display());
    Ok(true)
}
