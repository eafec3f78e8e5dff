use super::super::keys::{Table, key};
use super::super::records::get;
use super::super::repository_trash::{trash_entry, trash_path};
use super::super::{is_counted, paths, run_entry};
use super::walk::{Tally, each};
use super::{Check, Checked, Index};
use flotilla_proto::{metadata::HISTORY_MAX, wire::metadata as wire};
use std::collections::BTreeMap;
use wire::manifest::Waits;

impl Check<'_> {
    /// Checks the usage, the histories of tags, the runs of retention, the repositories in the trash and the reports.
    pub(super) fn retention(&mut self) -> Checked {
        let tables = self.tables;
        let cluster: wire::Cluster = get(tables, &key(Table::Cluster, &[]))?.unwrap_or_default();
        self.usage(cluster.retention.as_ref())?;
        each(tables, Table::TagHistory, &[], |fields, history: wire::TagHistory| {
            let has = |table| tables.get(&key(table, &[fields])).map(|record| record.is_some());
            self.named("S2", has(Table::Tag)? || has(Table::TrashTag)?, || "a history has no tag".to_owned());
            self.expect((1..=HISTORY_MAX).contains(&history.former.len()), || {
                "a history has a wrong length".to_owned()
            });
            Ok(())
        })?;
        let mut of_runs = Index::of(Table::RunTag);
        each(tables, Table::TrashTag, &[], |fields, trashed: wire::TrashedTag| {
            if trashed.run == 0 {
                return Ok(());
            }
            let has_run = tables.get(&key(Table::Run, &[&trashed.run.to_be_bytes()]))?.is_some();
            self.named("S2", has_run, || format!("run {} of retention has tags, but no record", trashed.run));
            let (id, name) = fields.split_at_checked(16).unwrap_or_default();
            self.wants(&mut of_runs, &[&run_entry(trashed.run, trashed.until_mono, id, name)[1..]])
        })?;
        each(tables, Table::Trash, &[], |fields, trashed: wire::Trashed| match trashed.run {
            0 => Ok(()),
            run => self.wants(&mut of_runs, &[&run_entry(run, trashed.until_mono, fields, &[])[1..]]),
        })?;
        self.mirrors(&of_runs)?;
        let mut trash = Index::of(Table::TrashRepository);
        for repository in self.repositories()?.iter().filter(|repository| repository.trashed.is_some()) {
            self.wants(&mut trash, &[&trash_entry(repository)[1..]])?;
        }
        self.mirrors(&trash)?;
        self.reports()
    }

    fn reports(&mut self) -> Checked {
        let tables = self.tables;
        let mut running = Index::of(Table::Running);
        each(tables, Table::RunningSource, &[], |name, source: wire::RunningSource| {
            let mut references = 0;
            each(tables, Table::Reported, &[name, b"\0"], |image, (): ()| {
                references += 1;
                self.wants(&mut running, &[image, b"\0", name])
            })?;
            self.expect(references == source.references, || "a source has a wrong count of references".to_owned());
            Ok(())
        })?;
        self.mirrors(&running)
    }

    /// After an upgrade, the counters may still lack the links from `uncounted` on.
    fn usage(&mut self, retention: Option<&wire::RetentionState>) -> Checked {
        let (tables, mut expected) = (self.tables, BTreeMap::<String, wire::Usage>::new());
        for wire::Repository { id, name, draining, trashed, .. } in self.repositories()? {
            let mut uncounted = Tally::default();
            each(tables, Table::Manifest, &[&id], |_, manifest: wire::Manifest| {
                let may_lack = manifest.tags == 0 && !matches!(manifest.waits, Some(Waits::UsedMono(_)));
                self.expect(may_lack || !manifest.uncounted, || format!("{name} has an image that its usage lacks"));
                manifest.blobs.iter().filter(|_| manifest.uncounted).for_each(|blob| uncounted.add(blob));
                Ok(())
            })?;
            let mut uncounted_missing = uncounted.clone().counts();
            each(tables, Table::Missing, &[&id], |digest, link: wire::Link| {
                self.expect(uncounted_missing.of(digest) == link.uncounted, || {
                    format!("{name} has a wrong count of references by deleted images to a missing blob")
                });
                Ok(())
            })?;
            let (mut uncounted, mut bytes) = (uncounted.counts(), 0);
            let mut loose = 0;
            each(tables, Table::Link, &[&id], |digest, link: wire::Link| {
                self.expect(uncounted.of(digest) == link.uncounted, || {
                    format!("{name} has a wrong count of references by deleted images")
                });
                let size =
                    || get::<wire::Blob>(tables, &key(Table::Blob, &[digest])).map(|blob| blob.map_or(0, |it| it.size));
                if link.loose {
                    loose += size()?;
                }
                let record = key(Table::Link, &[&id, digest]);
                if is_counted(&link) && retention.is_some_and(|it| it.uncounted.is_empty() || record < it.uncounted) {
                    bytes += size()?;
                }
                Ok(())
            })?;
            let name = if trashed.is_some() { trash_path(&id) } else { name };
            for path in paths(&name).filter(|_| (!draining || trashed.is_some()) && bytes + loose > 0) {
                let usage = expected.entry(path.to_owned()).or_default();
                usage.bytes += bytes;
                usage.loose_bytes += loose;
                if path == name {
                    usage.own_bytes = bytes;
                    usage.own_loose_bytes = loose;
                }
            }
        }
        each(tables, Table::Usage, &[], |path, usage: wire::Usage| {
            let path = String::from_utf8_lossy(path);
            let is_right = expected.remove(&*path).unwrap_or_default() == wire::Usage { pulled_wall: 0, ..usage };
            self.expect(is_right, || format!("{path} has a wrong usage"));
            Ok(())
        })?;
        expected.keys().for_each(|path| self.expect(false, || format!("{path} has no usage")));
        Ok(())
    }
}
