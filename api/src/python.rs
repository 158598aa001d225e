//! The paths and sources of the Python modules that the CLI embeds.

macro_rules! package {
    ($($path:literal)*) => {
        &[$(($path, include_str!(concat!("../python/quorate/", $path)))),*]
    };
}

/// The modules that tasks need.
pub const RUNTIME: &[(&str, &str)] =
    package!("__init__.py" "_api.py" "_runtime.py" "_types.py" "_values.py" "context.py");

/// The modules that only the client needs.
pub const COMPILER: &[(&str, &str)] = package!(
    "_compiler/__init__.py" "_compiler/__main__.py" "_compiler/document.py" "_compiler/emit.py"
    "_compiler/graph.py" "_compiler/imports.py" "_compiler/kinds.py" "_compiler/node.py"
    "_compiler/params.py" "_compiler/refs.py" "_compiler/script.py" "_compiler/source.py"
    "_compiler/templates.py"
);
