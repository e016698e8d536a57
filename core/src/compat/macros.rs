//! The macros with which each crate's `compat` module declares the old names of renamed items.

/// Declares modules of old names. A module's current names are relative to the path after `in`.
///
/// Structs and constants become deprecated aliases. Other items are re-exported with `use`, which Rust cannot
/// deprecate: an alias would break imports of an enum's variants and calls of a tuple struct's constructor.
#[doc(hidden)]
#[macro_export]
macro_rules! __renamed_items {
    ($($vis:vis mod $module:ident in $($base:ident)::+ {
        $(type $type:ident $(<$parameter:tt>)? = $new_type:ident $(:: $rest:ident)*;)*
        $(const $const:ident: $const_type:ty = $new_const:ident;)*
        $(use $($new_item:ident)::+ $(as $item:ident)?;)*
    })*) => {$(
        $vis mod $module {
            use $($base)::+ as current;
            $(#[doc(hidden)]
            #[deprecated = concat!("use `", stringify!($new_type), $("::", stringify!($rest),)* "`")]
            pub type $type $(<$parameter>)? = current::$new_type $(:: $rest)* $(<$parameter>)?;)*
            $(#[doc(hidden)] #[deprecated = concat!("use `", stringify!($new_const), "`")]
            pub const $const: $const_type = current::$new_const;)*
            $(#[doc(hidden)] pub use self::current::$($new_item)::+ $(as $item)?;)*
        }
    )*};
}

/// Declares deprecated methods that call the method after `=`, with their own arguments unless others follow.
#[doc(hidden)]
#[macro_export]
macro_rules! __renamed_methods {
    ($(impl $type:ty {
        $($($head:ident)+ ($($inputs:tt)*) $(-> $output:ty)? = $new:ident $(($($arguments:tt)*))?;)*
    })*) => {$(
        impl $type {
            $($crate::__renamed_methods!(@self ($($inputs)*) [$($head)+] [$($output)?] $new $($($arguments)*)?);)*
        }
    )*};
    (@self (&self $(, $($inputs:tt)*)?) $($rest:tt)*) => {
        $crate::__renamed_methods!(@fn [&self,] [self.] ($($($inputs)*)?) $($rest)*);
    };
    (@self (&mut self $(, $($inputs:tt)*)?) $($rest:tt)*) => {
        $crate::__renamed_methods!(@fn [&mut self,] [self.] ($($($inputs)*)?) $($rest)*);
    };
    (@self (self $(, $($inputs:tt)*)?) $($rest:tt)*) => {
        $crate::__renamed_methods!(@fn [self,] [self.] ($($($inputs)*)?) $($rest)*);
    };
    (@self $($rest:tt)*) => { $crate::__renamed_methods!(@fn [] [Self::] $($rest)*); };
    (@fn $receiver:tt $callee:tt ($($name:ident: $type:ty),+) $head:tt $output:tt $new:ident) => {
        $crate::__renamed_methods!(@fn $receiver $callee ($($name: $type),+) $head $output $new $($name),+);
    };
    (@fn [$($receiver:tt)*] [$($callee:tt)*] ($($inputs:tt)*) [$($head:ident)+] [$($output:ty)?]
        $new:ident $($argument:expr),*) => {
        #[doc(hidden)]
        #[deprecated = concat!("use `", stringify!($new), "`")]
        pub $($head)+($($receiver)* $($inputs)*) $(-> $output)? {
            $crate::__renamed_methods!(@await [$($head)+] $($callee)* $new($($argument),*))
        }
    };
    (@await [async fn $old:ident] $call:expr) => { $call.await };
    (@await [fn $old:ident] $call:expr) => { $call };
}
