//! The declarations of the managed bindings.

/// [NET-41] [CABI-30] `NativeMethods.g.cs` is what the header says; strings and structs cross as they are.
#[test]
fn the_csharp_declarations_are_up_to_date() {
    let header = std::fs::read_to_string(compat_tests::c_header::path()).unwrap();
    let committed = std::fs::read_to_string(compat_tests::csharp::path()).unwrap();
    let generated = compat_tests::csharp::generate(&header).unwrap();
    assert!(committed == generated, "NativeMethods.g.cs is not what `cargo xtask header` writes");
    let declarations = generated.replace("private const string Library", "");
    for marshalled in ["string", "bool ", "MarshalAs", "ref "] {
        assert!(!declarations.contains(marshalled), "{marshalled} needs marshalling");
    }
    for function in ["rsl_machine_create", "rsl_writer_free", "rsl_checksum"] {
        assert!(generated.contains(&format!(" {function}(")), "{function} is missing");
    }
}

/// What the generator does not know is an error, never left out.
#[test]
fn unknown_declarations_are_refused() {
    for header in [
        "double rsl_x(void);",
        "typedef struct a {\n  long x;\n} a;",
        "#define A b",
        "int32_t rsl_x(char ***x);",
    ] {
        assert!(compat_tests::csharp::generate(header).is_err(), "{header}");
    }
}

/// A service is short: the sample of the README fits on a page.
#[test]
fn the_counter_is_short() {
    let path = compat_tests::native::root().join("csharp-bindings/Samples/Counter/Counter.cs");
    let lines = std::fs::read_to_string(path).unwrap().lines().count();
    assert!(lines <= 60, "{lines} lines");
}

/// The versions that a release raises, in the assembly and in what the README says about it.
#[test]
fn the_assembly_has_the_version_of_the_package() {
    let read = |path: &str| std::fs::read_to_string(compat_tests::native::root().join(path)).unwrap();
    let (identity, readme) =
        (read("csharp-bindings/ManagedRSLib/AssemblyInfo.cs"), read("csharp-bindings/README.md"));
    let version = env!("CARGO_PKG_VERSION");
    let file = format!("6.{}", version.split('-').next().unwrap());
    for attribute in ["AssemblyVersion(\"6.0.0.0\")".to_owned(), format!("AssemblyFileVersion(\"{file}\")")] {
        assert!(identity.contains(&attribute), "AssemblyInfo.cs has no {attribute}");
    }
    assert!(readme.contains(&format!("{file} for {version}")), "the README tells of another file version");
    assert!(
        readme.contains(&format!("Include=\"ManagedRSLib\" Version=\"{version}\"")),
        "the README refers to another package"
    );
}
