//! The edge over real sockets: raw bytes and an HTTP/2 client before it, real origins behind it.
//! The read path is the simplest that can be: a map of whole objects over the origin client.

mod answers;
mod buffers;
mod connections;
mod cost;
mod documents;
mod failures;
mod floods;
mod fronts;
mod health;
mod hostile;
mod interim;
mod plain;
mod poison;
mod purge;
mod rig;
mod secure;
mod statuses;
mod trailers;
mod tunnels;
