//! Tests of clusters with real stores in one process, connected over loopback.

mod copies;
mod damage;
mod divergence;
mod events;
mod garbage;
mod identity;
mod life;
mod members;
mod old_disks;
mod reads;
mod recover;
mod replay;
mod tls;

use crate::testing as cluster;
