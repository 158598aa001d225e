//! Code that several end-to-end test targets share. It does not depend on the product.

pub mod book;
pub mod gate;
pub mod proxy;
pub mod site;
