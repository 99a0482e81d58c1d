//! The operator against a real API server: what it accepts and refuses, and what it makes.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod acts;
mod alone;
mod anew;
mod authority;
mod bad;
mod cert_manager;
mod chart;
mod examples;
mod https;
mod members;
mod mirrors;
mod operator;
mod plane;
mod plugin;
mod pools;
mod refused;
mod rules;
mod runs;
mod site_schema;
mod spaces;
mod stage;
