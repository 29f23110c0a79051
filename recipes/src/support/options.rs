//! Options of recipes. Users set them in code or in a configuration file.

/// Declares a type with a default and a setter for each option. In
/// `count(u32): Option<u32> = None`, the setter takes a `u32`. `as "humantime_serde"` names the
/// serde module that reads and writes the option in a configuration file. A setter that takes
/// `impl Into<T>` for an `Option<T>` needs `in Some`, and `in function` converts with that
/// function. `with serde(skip)` adds that attribute to the field.
///
/// A visibility before the name applies to the fields.
///
/// Options are not `Copy`, so that a later release can add an option that is a `String`.
///
/// The options of a typed recipe also have a codec: `Name<C = Json>` (ADR 36).
macro_rules! options {
    (
        $(#[$doc:meta])* $fields_vis:vis $name:ident $(<$codec:ident = $default_codec:ident>)? {
            $(
                $(#[$option_doc:meta])*
                $option:ident($taken:ty) $(in $wrapper:ident)?:
                    $type:ty = $default:expr $(, as $serde:literal)? $(, with $attribute:meta)?;
            )*
        }
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(default, deny_unknown_fields)]
        #[must_use = "options do nothing until a recipe gets them"]
        pub struct $name $(<$codec = $default_codec>)? {
            $($(#[serde(with = $serde)])? $(#[$attribute])? $fields_vis $option: $type,)*
            $(#[serde(skip)] codec: $codec,)?
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($option: $default,)* $(codec: $default_codec,)? }
            }
        }

        impl $(<$codec>)? $name $(<$codec>)? {
            $(
                $(#[$option_doc])*
                pub fn $option(mut self, $option: $taken) -> Self {
                    self.$option = options!(@convert $option $($wrapper)?);
                    self
                }
            )*
        }

        options!(@codec $name [$($option)*] $($default_codec)?);
    };

    (@convert $value:ident) => { $value.into() };
    (@convert $value:ident Some) => { Some($value.into()) };
    (@convert $value:ident $function:ident) => { $function($value) };

    (@codec $name:ident [$($option:ident)*]) => {};

    (@codec $name:ident [$($option:ident)*] $default_codec:ident) => {
        impl $name {
            /// Sets the format of the values. A configuration file cannot set it.
            #[doc = concat!("Default: [`", stringify!($default_codec), "`].")]
            pub fn codec<C>(self, codec: C) -> $name<C> {
                $name { $($option: self.$option,)* codec }
            }
        }

        impl<C> $name<C> {
            /// Returns the other options, and the codec.
            pub(crate) fn split_codec(self) -> ($name, C) {
                ($name { $($option: self.$option,)* codec: $default_codec }, self.codec)
            }
        }
    };
}
pub(crate) use options;
