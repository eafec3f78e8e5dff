//! Macros that name public items in functions that never run. The last argument of each is optional, and declares generic
//! parameters: `for [T: Send] where [T: Sync]`.

/// Names methods and constants: `members!(Digest: new algorithm)`.
macro_rules! members {
    ($type:ty: $($name:ident)+ $(, $($generics:tt)+)?) => {
        function!(() { $(_ = <$type>::$name;)+ } $($($generics)+)?)
    };
}

/// Names the fields of a struct, with or without their types: `fields!(Page { items, more: bool })`.
macro_rules! fields {
    ($type:ty { $($name:tt $(: $field:ty)?),+ } $(, $($generics:tt)+)?) => {
        function!((value: &$type) { $(let _ $(: &$field)? = &value.$name;)+ } $($($generics)+)?)
    };
}

/// Names the variants of an enum and their fields: `variants!(Moment: Newest | Index { 0: u64 })`.
macro_rules! variants {
    (
        $type:ident $(<$($parameter:tt),+>)?: $($variant:ident $({ $($name:tt $(: $field:ty)?),+ })?)|+
        $(, $($generics:tt)+)?
    ) => {
        function!((value: &$type $(<$($parameter),+>)?) {
            $(
                if let $type::$variant { .. } = value {}
                $($(if let $type::$variant { $name: field, .. } = value { let _ $(: &$field)? = field; })+)?
            )+
        } $($($generics)+)?)
    };
}

/// Calls a function with these types: `call!(<Client>::get, (a: &Client, b: &str).await -> Response)`.
macro_rules! call {
    ($function:expr, ($($name:ident: $type:ty),*) $(.$wait:tt)? -> $result:ty $(, $($generics:tt)+)?) => {
        function!(($($name: $type),*) { let _: $result = $function($($name),*) $(.$wait)?; } $($($generics)+)?)
    };
}

/// Defines a function in a scope of its own.
macro_rules! function {
    ($arguments:tt $body:block $(for [$($parameters:tt)+])? $(where [$($bounds:tt)+])?) => {{
        async fn never_called<$($($parameters)+)?> $arguments where $($($bounds)+)? $body
    }};
}
