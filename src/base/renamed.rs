//! The macro with which each crate's `compat` module keeps released names working.

/// Defines hidden, deprecated aliases, each written `KIND old = new;`.
///
/// `type` and `use` stand in a module, `fn` and `const` in an `impl` block. A function's generic
/// parameters go in square brackets. `use` is for items that a type alias cannot replace; the
/// compiler does not warn its users.
#[macro_export]
macro_rules! renamed {
    () => {};
    (@alias $new:path, $($item:tt)+) => {
        #[doc(hidden)]
        #[deprecated = concat!("renamed to `", stringify!($new), "`")]
        #[allow(non_upper_case_globals)]
        pub $($item)+
    };
    (type $old:ident = $new:path; $($rest:tt)*) => {
        $crate::renamed!(@alias $new, type $old = $new;);
        $crate::renamed!($($rest)*);
    };
    (use $old:ident = $new:path; $($rest:tt)*) => {
        $crate::renamed!(@alias $new, use $new as $old;);
        $crate::renamed!($($rest)*);
    };
    (const $old:ident: $type:ty = $new:ident; $($rest:tt)*) => {
        $crate::renamed!(@alias $new, const $old: $type = Self::$new;);
        $crate::renamed!($($rest)*);
    };
    (
        fn $old:ident $([$($generics:tt)*])? ($($name:ident: $type:ty),*) $(-> $output:ty)?
        = $new:ident; $($rest:tt)*
    ) => {
        $crate::renamed!(@alias $new,
            fn $old $(<$($generics)*>)? ($($name: $type),*) $(-> $output)? {
                Self::$new($($name),*)
            }
        );
        $crate::renamed!($($rest)*);
    };
}
