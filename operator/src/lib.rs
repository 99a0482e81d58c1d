//! Shoal's Kubernetes operator: reads custom resources, creates pods, and changes the membership of
//! the tier. The layers are described in `ARCHITECTURE.md`.

pub mod apply;
pub mod autoscale;
pub mod certs;
pub mod cli;
pub mod clock;
pub mod context;
pub mod control;
pub mod controller;
pub mod crd;
pub mod health;
pub mod hooks;
pub mod lease;
pub mod metrics;
pub mod mirror_check;
pub mod observe;
pub mod own_ca;
pub mod plan;
pub mod reconcile;
pub mod resources;
pub mod run;
pub mod status;
pub mod versions;
