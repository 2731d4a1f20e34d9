//! The macros that give a state its `save`, its `load` and a digest.

use std::marker::PhantomData;

use crate::replicated::Timed;

/// Tells a macro whether a type implements [`Timed`]. The compiler prefers the constant of the inherent
/// `impl`, and falls back to that of [`NotTimed`].
#[derive(Debug)]
pub struct Traits<T>(PhantomData<T>);

impl<T: Timed> Traits<T> {
    /// The type implements [`Timed`].
    pub const IS_TIMED: bool = true;
}

/// The answer of [`Traits`] for all other types.
pub trait NotTimed {
    /// The type does not implement [`Timed`].
    const IS_TIMED: bool = false;
}

impl<T> NotTimed for Traits<T> {}

/// Generates `save`, `load` and a digest for a state that implements `Serialize` and `Deserialize`. Put it
/// into the state's `impl Application`, with the name of the type. The calling crate needs `serde_json`.
///
/// A load replaces the factory's object with what `Deserialize` returns, so a field with `#[serde(skip)]`
/// gets its default. Three options can follow the type, in this order:
///
/// - `keep` names the skipped fields that keep the factory's value, such as `limit` or `rules.limit`.
/// - `removed` names the saved values that this build drops on purpose. A load fails at any other value that
///   has no field. `"fee"` means that name everywhere, and `"accounts.fee"` only inside `accounts`.
/// - `snapshot: copy` shortens the pause for a checkpoint: the member saves the state into memory, and
///   another thread writes the file. That takes as much memory as the checkpoint has bytes.
///
/// ```
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Sum {
///     total: u64,
///     #[serde(skip)]
///     limit: u64,
/// }
///
/// impl rsl_core::replicated::Application for Sum {
///     type Command = u64;
///     type Answer = ();
///
///     fn apply(&mut self, more: u64) {
///         self.total += more.min(self.limit);
///     }
///
///     rsl_core::serde_state!(Sum, keep: [limit], removed: ["fee"]);
/// }
/// ```
///
/// The state is saved as JSON, or as CBOR if JSON would not restore it exactly, as with an infinity,
/// `Some(None)` or a map with pairs as keys. It may be nested 4,096 levels deep. The digest is the same in
/// every process. It ignores the order of maps and sets, and fields that are saved as zero, empty or `None`.
/// `docs/SERVICES.md` lists the types and their changes.
///
/// In and around a type with `tag`, `untagged` or `flatten`, `serde` hides which values it reads. There
/// `removed` must list every name that is no longer saved, even that of an `alias`. A load notes each name in
/// such a type, which can take 1 KB for each entry of a map, so keep large maps outside it.
///
/// If the initial state does not load, the start raises an alert, and a `TestSet` panics. The library turns
/// on the feature `float_roundtrip` of `serde_json`, so your whole program reads floats exactly.
#[macro_export]
macro_rules! serde_state {
    (
        $type:ty
        $(, keep: [$($($field:tt).+),+ $(,)?])?
        $(, removed: [$($removed:expr),* $(,)?])?
        $(, snapshot: $snapshot:ident)?
        $(,)?
    ) => {
        fn save(&self, into: &mut dyn ::std::io::Write) -> ::std::io::Result<()> {
            $crate::replicated::saved::save(self, into, &$crate::json_calls!())
        }

        fn save_with_digest(
            &self,
            into: &mut dyn ::std::io::Write,
        ) -> ::std::io::Result<::std::option::Option<u64>> {
            $crate::replicated::saved::save_with_digest(self, into, &$crate::json_calls!())
                .map(::std::option::Option::Some)
        }

        fn flaw_of_type(&self) -> ::std::option::Option<::std::string::String> {
            $crate::replicated::saved::flaw(self, &$crate::json_calls!())
        }

        fn implements_timed(&self) -> bool {
            #[allow(unused_imports, reason = "only a type without `Timed` needs it")]
            use $crate::replicated::saved::NotTimed as _;
            $crate::replicated::saved::Traits::<Self>::IS_TIMED
        }

        fn state_digest(&self) -> ::std::option::Option<&dyn $crate::replicated::StateDigest> {
            #[allow(non_local_definitions, reason = "the macro stands inside another impl")]
            impl $crate::replicated::StateDigest for $type {
                fn digest(&self) -> $crate::replicated::StoreResult<u64> {
                    $crate::replicated::saved::digest(self)
                }

                fn scheme(&self) -> u32 {
                    $crate::replicated::saved::SCHEME
                }
            }
            ::std::option::Option::Some(self)
        }

        $($crate::snapshot_by!($snapshot);)?

        fn load(&mut self, from: &mut dyn ::std::io::Read) -> ::std::io::Result<()> {
            let kept: &[$crate::replicated::saved::Kept<Self>] = &[$($((
                ::std::stringify!($($field).+),
                |one, other| ::std::mem::swap(&mut one.$($field).+, &mut other.$($field).+),
            )),+)?];
            $crate::replicated::saved::replace(self, from, &$crate::json_calls!(), kept, &[$($($removed),*)?])
        }
    };
}

/// The option `snapshot` of `serde_state!`.
#[doc(hidden)]
#[macro_export]
macro_rules! snapshot_by {
    (copy) => {
        fn snapshot(&self) -> ::std::option::Option<$crate::replicated::Snapshot> {
            ::std::option::Option::Some($crate::replicated::saved::copy(self, &$crate::json_calls!()).0)
        }

        fn snapshot_with_digest(
            &self,
        ) -> ::std::option::Option<($crate::replicated::Snapshot, ::std::option::Option<u64>)> {
            ::std::option::Option::Some($crate::replicated::saved::copy(self, &$crate::json_calls!()))
        }
    };
}

/// Wraps the `serde_json` functions of the calling crate.
#[doc(hidden)]
#[macro_export]
macro_rules! json_calls {
    () => {
        $crate::replicated::saved::Json {
            write: |into, state| ::serde_json::to_writer(into, state).map_err(::std::io::Error::from),
            parse: |bytes| ::serde_json::from_slice(bytes).map_err(::std::io::Error::from),
            read: |from, loader| {
                let mut from = ::serde_json::Deserializer::from_reader(from);
                loader.read(&mut from)?;
                from.end().map_err(::std::io::Error::from)
            },
            read_slice: |bytes, loader| {
                let mut from = ::serde_json::Deserializer::from_slice(bytes);
                loader.read(&mut from)?;
                from.end().map_err(::std::io::Error::from)
            },
        }
    };
}
