//! The items that `tests/simulation` and `tests/bench` use. They may change in any release.
