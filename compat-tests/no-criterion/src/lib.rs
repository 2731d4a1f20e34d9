//! An empty crate in the place of `criterion`. The top `Cargo.toml` says why.
