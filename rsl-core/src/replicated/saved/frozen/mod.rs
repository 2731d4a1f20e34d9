//! The frozen helper `json_state!`. Released programs rely on what it does, so it gets no new features.

mod load;

pub use self::load::load;

/// The predecessor of [`serde_state!`](crate::serde_state), with the same bytes and the same digest.
///
/// With the Cargo feature `load-in-place`, a load overwrites the saved fields of the factory's object. A
/// saved value without a field is dropped with an alert.
///
/// With that feature, which is a default one, a skipped field **keeps the factory's value, even a stale
/// index**. The exceptions are fields inside an `Option`, a `Box`, a collection or a tuple struct, or beside
/// `flatten`. You can move to `serde_state!` in a rolling restart. List the fields that need the factory's
/// value in its `keep`.
#[deprecated(
    since = "1.3.0",
    note = "use `serde_state!`, which has the same bytes and digest. When `json_state!` loads, a field with \
            `#[serde(skip)]` keeps the factory's value, so an index or a cache is stale (release 1.1.0, and a \
            build without the feature `load-in-place`, reset it). `serde_state!(State)` resets such a field to \
            its default, and `serde_state!(State, keep: [field])` keeps the factory's value"
)]
#[macro_export]
macro_rules! json_state {
    ($type:ty) => {
        $crate::save_and_digest!($type);

        fn load(&mut self, from: &mut dyn ::std::io::Read) -> ::std::io::Result<()> {
            $crate::replicated::saved::load(self, from, &$crate::json_calls!())
        }
    };
}
