use super::super::events::RECOVERY_GAP;
use super::super::keys::{Table, key};
use super::super::records::get;
use super::walk::{each, each_pair};
use super::{Check, Checked};
use flotilla_proto::wire::metadata as wire;

impl Check<'_> {
    /// Checks that the numbers of the stored events are consecutive, except after a recovery, and match the cluster record.
    pub(super) fn events(&mut self) -> Checked {
        let cluster: wire::Cluster = get(self.tables, &key(Table::Cluster, &[]))?.unwrap_or_default();
        let events = cluster.events.unwrap_or_default();
        let (mut last, mut bytes, mut follows) = (events.dropped, 0, true);
        each_pair(self.tables, Table::Event, &[], |entry, value| {
            let number = entry.try_into().map_or(0, u64::from_be_bytes);
            follows &= last < number && (number - last) % RECOVERY_GAP == 1;
            last = number;
            bytes += (1 + entry.len() + value.len()) as u64;
            Ok(())
        })?;
        self.expect(follows && last == events.last, || "events are missing".to_owned());
        self.expect(bytes == events.bytes, || "the total size of the events is wrong".to_owned());
        each(self.tables, Table::Cursor, &[], |name, cursor: wire::Cursor| {
            self.expect(cursor.until <= events.last, || {
                format!("the cursor of endpoint {} is after the last event", String::from_utf8_lossy(name))
            });
            Ok(())
        })
    }
}
