//! Teams on one worker: what a task can reach of other namespaces, workflows and attempts.

mod folders;
mod leftovers;
mod machine;
mod markers;
mod reservation;
