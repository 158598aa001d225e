//! The macros that turn the table of routes into a router and into metadata.

macro_rules! read_check {
    () => {
        ReadCheck::Refused
    };
    ($check:ident) => {
        ReadCheck::$check
    };
}

macro_rules! path_rule {
    ($path:literal $owner:ident $($lookup:ident)*) => {
        Rule {
            path: $path,
            role: ADMIN,
            check: ReadCheck::Refused,
            owner: Owner::$owner,
            lookups: &[$(stringify!($lookup)),*],
        }
    };
}

macro_rules! routes {
    ($($path:literal $owner:ident $(lookups($($lookup:ident),+))?: $(
        #[doc = $summary:literal] $(#[doc = r""] $(#[doc = $details:literal])+)?
        $id:ident: $method:ident $role:ident $([$check:ident])?
        $($handler:ident)::+ $(::<$of:ident>)? $(($($body:ident),+))?
        => $($status:literal $($form:ty)?)|+
    ),+;)+) => {
        /// All routes.
        pub const ROUTES: &[Route] = &[$($(Route {
            path: $path,
            method: stringify!($method),
            operation_id: stringify!($id),
            summary: $summary.trim_ascii(),
            details: &[$($($details.trim_ascii()),+)?],
            role: $role,
            read_check: read_check!($($check)?),
            handler: stringify!($($handler)::+),
            body: &[$($(stringify!($body)),+)?],
            answers: &[$(($status, stringify!($($form)?))),+],
        }),+),+];

        /// The rule of each path, without the columns of its operations.
        const PATHS: &[Rule] = &[$(path_rule!($path $owner $($($lookup)+)?)),+];

        /// Calls a macro with the body and response types of all routes. The OpenAPI generator
        /// resolves the names, so the server needs no schema code.
        #[doc(hidden)]
        #[macro_export]
        macro_rules! with_route_types {
            ($callback:ident) => {
                $callback![$($($($($body,)+)? $($($form,)?)+)+)+]
            };
        }

        pub(crate) fn routes(app: &Arc<AppState>) -> Router<Arc<AppState>> {
            Router::new()
                $(.route($path, {
                    let rule = path_rule!($path $owner $($($lookup)+)?);
                    MethodRouter::new()$(.merge(guard(
                        app, Rule { role: $role, check: read_check!($($check)?), ..rule },
                        $method(AnyHandler::new($($handler)::+ $(::<$of>)?)),
                    )))+
                }))+
                .fallback(fallback::no_such_route)
                .method_not_allowed_fallback(fallback::method_not_allowed)
        }
    };
}
