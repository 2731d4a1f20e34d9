//! Makes the version resource of `rsl.dll`, for the build script.
//!
//! An installer keeps a file that has a version in place of one that has none, and the legacy `RSL.dll` has
//! one. The bytes are written here, because each toolchain has another resource compiler, and some have none.

/// `RT_VERSION`.
const RESOURCE_TYPE: u16 = 16;
/// `VS_VERSION_INFO`.
const RESOURCE_NAME: u16 = 1;
/// English (United States).
const LANGUAGE: u16 = 0x409;
/// UTF-16.
const CODE_PAGE: u16 = 1200;

fn words(values: &[u16]) -> Vec<u8> {
    values.iter().flat_map(|value| value.to_le_bytes()).collect()
}

fn double_words(values: &[u32]) -> Vec<u8> {
    values.iter().flat_map(|value| value.to_le_bytes()).collect()
}

fn length(bytes: &[u8]) -> u16 {
    u16::try_from(bytes.len()).expect("the resource is small")
}

fn wide(text: &str) -> Vec<u8> {
    text.encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect()
}

/// Appends `part` at the next multiple of four bytes.
fn append_aligned(bytes: &mut Vec<u8>, part: &[u8]) {
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes.extend(part);
}

enum Value<'a> {
    None,
    Text(&'a str),
    Binary(&'a [u8]),
}

/// One node of the tree `VS_VERSIONINFO`.
fn block(key: &str, value: Value<'_>, children: &[Vec<u8>]) -> Vec<u8> {
    let (value, unit, is_text) = match value {
        Value::None => (Vec::new(), 1, true),
        Value::Text(text) => (wide(text), 2, true),
        Value::Binary(bytes) => (bytes.to_vec(), 1, false),
    };
    let mut bytes = [words(&[0, length(&value) / unit, is_text.into()]), wide(key)].concat();
    for part in [&value].into_iter().chain(children) {
        append_aligned(&mut bytes, part);
    }
    let size = length(&bytes);
    bytes[..2].copy_from_slice(&size.to_le_bytes());
    bytes
}

/// The resource for this version of the package. The file version is that of the managed assembly: a 6, which
/// is above the legacy library's, and then the package's version.
pub(crate) fn version_info([major, minor, patch]: [u16; 3]) -> Vec<u8> {
    let fixed = [
        // The signature and the version of `VS_FIXEDFILEINFO`.
        double_words(&[0xFEEF_04BD, 0x1_0000]),
        // The versions of the file and the product. Each half of a version has its lower part first.
        words(&[major, 6, patch, minor]),
        words(&[minor, major, 0, patch]),
        // The mask of the flags, no flags, `VOS_NT_WINDOWS32`, `VFT_DLL`, no subtype, and no date.
        double_words(&[0x3F, 0, 0x4_0004, 2, 0, 0, 0]),
    ];
    let version = format!("{major}.{minor}.{patch}");
    let texts = [
        ("FileDescription", "Replicated State Library"),
        ("FileVersion", &format!("6.{version}")),
        ("InternalName", "rsl"),
        ("OriginalFilename", "rsl.dll"),
        ("ProductName", "RSL in Rust"),
        ("ProductVersion", &version),
    ];
    let texts = texts.map(|(key, text)| block(key, Value::Text(text), &[]));
    let table = block(&format!("{LANGUAGE:04X}{CODE_PAGE:04X}"), Value::None, &texts);
    let translation = block("Translation", Value::Binary(&words(&[LANGUAGE, CODE_PAGE])), &[]);
    let children =
        [block("StringFileInfo", Value::None, &[table]), block("VarFileInfo", Value::None, &[translation])];
    block("VS_VERSION_INFO", Value::Binary(&fixed.concat()), &children)
}

/// A `.res` file with the resource, which Microsoft's linker takes.
pub(crate) fn res_file(resource: &[u8]) -> Vec<u8> {
    let header = |size: u16, kind: u16, name: u16, language: u16| {
        // The sizes of the data and of this header, the type and the name as numbers, and unused fields
        // around the language.
        let sizes = double_words(&[size.into(), 32]);
        [sizes, words(&[0xFFFF, kind, 0xFFFF, name, 0, 0, 0, language, 0, 0, 0, 0])].concat()
    };
    // An empty resource marks the format.
    let mut bytes = header(0, 0, 0, 0);
    bytes.extend(header(length(resource), RESOURCE_TYPE, RESOURCE_NAME, LANGUAGE));
    bytes.extend(resource);
    append_aligned(&mut bytes, &[]);
    bytes
}

/// A COFF object with the resource, which the linkers of mingw take. `None` for an unknown architecture.
pub(crate) fn object_file(resource: &[u8], architecture: &str) -> Option<Vec<u8>> {
    const HEADERS_SIZE: u32 = 20 + 40;
    const DIRECTORY_SIZE: u32 = 24;
    const IS_DIRECTORY: u32 = 1 << 31;
    const ENTRY_AT: u32 = 3 * DIRECTORY_SIZE;
    const DATA_AT: u32 = ENTRY_AT + 16;
    const NAME: &[u8; 8] = b".rsrc\0\0\0";

    // The number of the machine, and of its relocation for an address within the image.
    let (machine, relative_address) = match architecture {
        "x86_64" => (0x8664, 3),
        "aarch64" => (0xAA64, 2),
        "x86" => (0x14C, 7),
        _ => return None,
    };
    // The type, the name and the language each have a directory with one entry, which points to the next.
    let directory = |id: u16, next: u32| double_words(&[0, 0, 0, 1 << 16, id.into(), next]);
    let mut section = [
        directory(RESOURCE_TYPE, IS_DIRECTORY | DIRECTORY_SIZE),
        directory(RESOURCE_NAME, IS_DIRECTORY | (2 * DIRECTORY_SIZE)),
        directory(LANGUAGE, ENTRY_AT),
        double_words(&[DATA_AT, length(resource).into(), 0, 0]),
        resource.to_vec(),
    ]
    .concat();
    append_aligned(&mut section, &[]);
    // The linker adds the address of symbol 0, the section, to `DATA_AT`.
    let relocation = [double_words(&[ENTRY_AT, 0]), words(&[relative_address])].concat();

    let section_size = u32::from(length(&section));
    let relocation_at = HEADERS_SIZE + section_size;
    let symbol_at = relocation_at + u32::from(length(&relocation));
    let parts = [
        // The file's header: one section and one symbol.
        words(&[machine, 1]),
        double_words(&[0, symbol_at, 1, 0]),
        // The section's header: one relocation, and readable data that is aligned to four bytes.
        NAME.to_vec(),
        double_words(&[0, 0, section_size, HEADERS_SIZE, relocation_at, 0, 1, 0x4030_0040]),
        section,
        relocation,
        // A static symbol at offset 0 of section 1, and an empty table of long names.
        NAME.to_vec(),
        words(&[0, 0, 1, 0, 3]),
        double_words(&[4]),
    ];
    Some(parts.concat())
}
