//! Tests faults under load: members are killed, paused and restarted, links are severed in one or both
//! directions, and disks fill up. No client request may fail, and no byte may be wrong.
//!
//! Cutting links needs network namespaces, and a full disk needs a small file system. The tests
//! create both, which requires root; without root they are skipped.

mod disks;
mod egress;
mod kills;
mod lab;
mod load;
mod modes;
mod partitions;
mod rolling;
mod selection;
mod upgrade;
