//! Sources that services are made of: what compiles against the legacy headers has to compile against ours.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context as _, Result, ensure};

use crate::header_names;
use crate::native::{root, run};

/// The file that only Microsoft's compilers accept.
const MICROSOFT_ONLY: &str = "forward_enum.cc";

/// More names of ordinary code, beside the words of the headers themselves.
const ORDINARY: &str = "
Server Client Service Status State Config Node Log Lock Queue Request Message Buffer Reader Writer Cookie Error Result Mutex
Event Timer Socket Address Port Session Channel Packet Stream Worker Pool Task Job Context Manager Factory Builder Parser
Logger Trace Assert Check Verify Stop Run Open Flush Reset Create Destroy Find Insert Update Copy Move Swap Get Put Add
Item Entry Record Key Value Map List Array Vector String Guid Uuid Time Clock Date Version Member Members Replica Replicas
Leader Primary Secondary Quorum Vote Ballot Decree Checkpoint Snapshot Recovery Storage Disk File Path Directory Callback
Handler Listener Observer Base Impl Detail Internal Private Utils Util Helpers Common Types Constants Traits Ptr RefCount
StateMachine Machine Engine Core Main Exit Load Save Read Accept Connect Send Receive Length Index Offset
m_machine m_spawn m_options m_nodes m_array m_cookie m_sink m_reader m_writer m_own m_name m_state m_status m_lock m_context
m_config m_log m_self m_data m_size m_handle m_thread m_threads m_table m_port m_path m_isPrimary_ m_legislator
CheckIndex Release Take View OnSave SetMembers Ok Failed Success shared_ptr unique_ptr function mutex lock_guard array map
";

/// The sources of `cpp/services`, for Microsoft's compilers or others.
///
/// # Errors
/// When the directory cannot be read.
pub fn sources(microsoft: bool) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(root().join("compat-tests/cpp/services")).context("cpp/services")? {
        let path = entry?.path();
        let is_source = path.extension().is_some_and(|extension| extension == "cc");
        if is_source && (microsoft || !path.ends_with(MICROSOFT_ONLY)) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// Writes sources into a directory in which a program has every name that the headers use for things of their
/// own: as types and as members of another base class of whatever derives from our classes, and as macros.
///
/// # Errors
/// When a header cannot be read or a file not be written.
pub fn write_names(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut names = header_names::own_names()?;
    names.retain(|name| !["new", "delete"].contains(&name.as_str()));
    let macros: String = names.iter().map(|name| format!("#define {name} in the program\n")).collect();
    names.extend(ORDINARY.split_whitespace().map(str::to_owned));
    // No service has names like these.
    names.retain(|name| !name.starts_with("Rsl") && !name.starts_with("m_rsl"));
    ensure!(names.len() > 300, "{} names", names.len());
    let list: Vec<String> = names.iter().map(|name| format!("X({name})")).collect();
    let headers = "ctype limits stdarg stddef stdint stdio stdlib string wchar";
    let system: String = headers.split(' ').map(|name| format!("#include <{name}.h>\n")).collect();
    let text = [
        ("names.cc", format!("#define NAMES(X) {}\n{NAMES}", list.join(" "))),
        ("macros.cc", format!("{system}{MACROS}{macros}#include <rslutil.h>\n")),
    ];
    let write = |(name, text): (&str, String)| -> Result<PathBuf> {
        let path = directory.join(name);
        std::fs::write(&path, text)?;
        Ok(path)
    };
    text.into_iter().map(write).collect()
}

const NAMES: &str = "
#define RSL_NO_EXTENSIONS
#include <rslutil.h>

namespace service {

using namespace RSLib;

#define TYPE(name) struct name { int m_value; };
NAMES(TYPE)

#define FUNCTION(name) int name() { return 1; }
struct OtherBase { NAMES(FUNCTION) };

#define USE(name) int Uses##name() { name value = {1}; return value.m_value; }
#define CALL(name) + name()
#define DERIVE(base)                                       \\
    class UsesTypes##base : public base { NAMES(USE) };    \\
    class HasOther##base : public base, public OtherBase { \\
        int Sum() { return 0 NAMES(CALL); }                \\
    };
DERIVE(RSLNode)
DERIVE(RSLNodeCollection)
DERIVE(RSLMemberSet)
DERIVE(RSLConfigParam)
DERIVE(ReplicaHealth)
DERIVE(RSLStats)
DERIVE(RSLPrimaryCookie)
DERIVE(RSLCheckpointStreamReader)
DERIVE(RSLCheckpointStreamWriter)
DERIVE(RSLStateMachine)
DERIVE(IRSLCheckpointCreator)
DERIVE(RSLCheckpointUtility)
DERIVE(RSLUtils)

} // namespace service
";

/// System headers do not expect such macros; the program has included them before.
const MACROS: &str = "
#include <limits>
#include <new>
#include <stdexcept>
#include <string>
#include <type_traits>
#include <utility>
#include <vector>
#ifdef _WIN32
#include <windows.h>
#endif
";

/// Checks every source with the command that `compiler` makes, a few at a time.
///
/// # Errors
/// With what the compiler says about each that it refuses.
pub fn check(sources: &[PathBuf], compiler: impl Fn(&Path) -> Command + Sync) -> Result<()> {
    let (next, errors) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work = || {
        while let Some(source) = sources.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(error) = run(compiler(source).arg("-fsyntax-only").arg(source)) {
                errors.lock().unwrap_or_else(PoisonError::into_inner).push(format!("{error:#}"));
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from).min(4) {
            scope.spawn(work);
        }
    });
    let errors = errors.into_inner().unwrap_or_else(PoisonError::into_inner);
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}
