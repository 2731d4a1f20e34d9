//! The macro that turns the table of settings into fields, methods and a list.

/// Expands to `Some(value)` if a value is given, and to `None` otherwise.
macro_rules! optional {
    () => {
        None
    };
    ($value:expr) => {
        Some($value)
    };
}

/// Expands to the group named in a row of the settings table, or to `Group::Tuning` if the row names none.
macro_rules! group {
    () => {
        Group::Tuning
    };
    ($name:ident) => {
        Group::$name
    };
}

/// Generates the `Setup` method for an option, if the option's row in the settings table declares an argument
/// for that method.
macro_rules! setter {
    ($(#[$doc:meta])* $name:ident) => {};
    ($(#[$doc:meta])* $name:ident $argument:ty) => {
        $(#[$doc])*
        #[must_use]
        pub fn $name(mut self, value: $argument) -> Self {
            self.config.$name = value.into();
            self.config.note_choice(Row::$name as usize);
            self
        }
    };
}

/// Generates the fields, the methods and the list of all settings. `table.rs` describes the form of a row.
macro_rules! settings {
    (
        parameters { $(
            $(#[doc = $about:literal])+ $name:ident: $type:ty = $default:literal
            $(, new $new:literal)? $(, in $low:literal ..= $high:literal)? $(, legacy $legacy:literal)?
            $(, under $group:ident)?;
        )* }
        options { $(
            $(#[doc = $o_about:literal])+ $o_name:ident: $o_type:ty = $o_default:literal
            $(, new $o_new:literal)? $(, in $o_low:literal ..= $o_high:literal)? $(, also $also:literal)?
            $(, by $argument:ty)? $(, under $o_group:ident)?;
        )* }
    ) => {
        use super::declare::{group, optional, setter};
        use super::new_service::NewDefaults;
        use super::value::{Value, check_range, parse_declared};
        use super::{ConfigBuilder, ConfigError, Setting, Setup};

        /// The validated settings of a replica, created by [`ConfigBuilder`]. The parameters correspond to
        /// those of the legacy `RSLConfigParam` [API-23].
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Config {
            $(pub(crate) $name: $type,)*
            pub(super) working_dir: PathBuf,
            $(pub(crate) $o_name: $o_type,)*
            pub(super) new_defaults: NewDefaults,
            /// How much memory the open writes of a `Replicated` may really use. The start derives it.
            pub(crate) memory_for_writes: Option<u64>,
            /// How much memory the idempotency keys may take, if that is less than the default allows.
            pub(crate) key_share: Option<u64>,
            /// Whether the rules for a new service apply. The fast defaults alone do not make a service new.
            pub(crate) is_new_service: bool,
            /// Whether the process runs as a witness. Only the start of one sets it.
            pub(crate) is_witness: bool,
        }

        /// The index of each setting in [`ALL`].
        #[allow(non_camel_case_types, dead_code, reason = "the table gives the names, also to settings without a method")]
        #[derive(Clone, Copy)]
        pub(super) enum Row { $($name,)* $($o_name,)* }

        impl Config {
            $($(#[doc = $about])+ #[must_use] pub const fn $name(&self) -> $type { self.$name })*

            pub(super) fn defaults(working_dir: PathBuf) -> Config {
                let new_defaults = NewDefaults::default();
                Config {
                    $($name: parse_declared($default),)*
                    $($o_name: parse_declared($o_default),)*
                    working_dir,
                    new_defaults,
                    memory_for_writes: None,
                    key_share: None,
                    is_new_service: false,
                    is_witness: false,
                }
            }

            /// Takes the working directory and the parameters from `builder`, and keeps the options.
            #[cfg(feature = "replicated")]
            pub(crate) fn take_parameters(&mut self, ConfigBuilder(from): ConfigBuilder) {
                $(self.$name = from.$name;)*
                $(self.copy_origin(&from, Row::$name);)*
                self.working_dir = from.working_dir;
            }

            /// Returns an error for the first setting that is out of range.
            pub(super) fn check_ranges(&self) -> Result<(), ConfigError> {
                $(check_range(&self.$name, optional!($(($low, $high))?)).map_err(|[value, low, high]| {
                    let field = optional!($($legacy)?).unwrap_or(stringify!($name));
                    ConfigError::OutOfRange { field, value, low, high }
                })?;)*
                Ok(())
            }
        }

        impl ConfigBuilder {$(
            $(#[doc = $about])+
            #[doc = concat!("\nDefault ", $default, $("; for new services ", $new,)? $("; ", $low, " to ", $high,)? "." $(, " Legacy: `", $legacy, "`.")?)]
            #[must_use]
            pub const fn $name(mut self, value: $type) -> Self {
                self.0.$name = value;
                self.0.note_choice(Row::$name as usize);
                self
            }
        )*}

        impl Setup {$(
            setter! {
                $(#[doc = $o_about])+
                #[doc = concat!("\nDefault `\"", $o_default, "\"`" $(, "; for new services `\"", $o_new, "\"`")?, ".")]
                $o_name $($argument)?
            }
        )*}

        /// All settings.
        pub const ALL: &[Setting] = &[
            $(Setting {
                name: stringify!($name),
                about: concat!($($about),+),
                default: $default,
                for_new_services: optional!($($new)?),
                range: optional!($(($low, $high))?),
                other_name: optional!($($legacy)?),
                form: <$type>::FORM,
                alone: <$type>::ALONE,
                group: group!($($group)?),
                is_parameter: true,
                store: |config, text, range| Value::store(&mut config.$name, text, range),
                show: |config| config.$name.shown(),
            },)*
            $(Setting {
                name: stringify!($o_name),
                about: concat!($($o_about),+),
                default: $o_default,
                for_new_services: optional!($($o_new)?),
                range: optional!($(($o_low, $o_high))?),
                other_name: optional!($($also)?),
                form: <$o_type>::FORM,
                alone: <$o_type>::ALONE,
                group: group!($($o_group)?),
                is_parameter: false,
                store: |config, text, range| Value::store(&mut config.$o_name, text, range),
                show: |config| config.$o_name.shown(),
            },)*
        ];
    };
}

pub(super) use {group, optional, setter, settings};
