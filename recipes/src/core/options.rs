//! Options of recipes. Users set them in code or in a configuration file.

/// Declares a type with a default and a setter for each option. In
/// `count(u32): Option<u32> = None`, the setter takes a `u32`. `as "humantime_serde"` names the
/// serde module that reads and writes the option in a configuration file.
macro_rules! options {
    (
        $(#[$doc:meta])* $name:ident {
            $(
                $(#[$option_doc:meta])*
                $option:ident($taken:ty): $type:ty = $default:expr $(, as $serde:literal)?;
            )*
        }
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(default, deny_unknown_fields)]
        #[must_use = "options do nothing until a recipe gets them"]
        pub struct $name {
            $($(#[serde(with = $serde)])? $option: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($option: $default,)* }
            }
        }

        impl $name {
            $(
                $(#[$option_doc])*
                pub fn $option(mut self, $option: $taken) -> Self {
                    self.$option = $option.into();
                    self
                }
            )*
        }
    };
}
pub(crate) use options;
