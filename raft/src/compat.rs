//! Aliases that keep the public paths of earlier releases working. New code must not use them.

#[doc(hidden)]
pub use crate::{platform as machine, platform::runtime, store::log_store};

#[doc(hidden)]
pub mod identity {
    pub use crate::platform::cluster_id::ClusterId;
    pub use crate::store::identity::*;
}

#[doc(hidden)]
pub mod wal {
    pub use crate::platform::disk;
    pub use crate::store::wal::*;
}
