//! Gives the shared library its name, so that programs find it by name whatever path it was linked or loaded
//! from. On Windows, gives it a version, which installers compare.
//!
//! `RSL_SONAME` sets another name: an installed library has a number in it (`cargo xtask install`).

#[path = "packaging/version_resource.rs"]
mod version_resource;

use std::env;
use std::path::Path;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=RSL_SONAME");
    match from_cargo("CARGO_CFG_TARGET_OS").as_str() {
        "linux" => {
            let name = env::var("RSL_SONAME").unwrap_or_else(|_| "librsl.so".to_owned());
            println!("cargo::rustc-cdylib-link-arg=-Wl,-soname,{name}");
        }
        "windows" => link_version_resource(),
        _ => {}
    }
}

fn from_cargo(variable: &str) -> String {
    env::var(variable).unwrap_or_else(|error| panic!("{variable}: {error}"))
}

/// Only the DLL gets the resource. In the static library, it would clash with that of the service.
fn link_version_resource() {
    let number = |part| from_cargo(&format!("CARGO_PKG_VERSION_{part}")).parse().expect("it has 16 bits");
    let resource = version_resource::version_info(["MAJOR", "MINOR", "PATCH"].map(number));
    let (name, bytes) = if from_cargo("CARGO_CFG_TARGET_ENV") == "msvc" {
        ("version.res", version_resource::res_file(&resource))
    } else {
        let object = version_resource::object_file(&resource, &from_cargo("CARGO_CFG_TARGET_ARCH"));
        ("version.o", object.expect("Windows runs on x86, x86_64 and aarch64"))
    };
    let path = Path::new(&from_cargo("OUT_DIR")).join(name);
    std::fs::write(&path, bytes).expect("the build directory is writable");
    println!("cargo::rustc-cdylib-link-arg={}", path.display());
}
