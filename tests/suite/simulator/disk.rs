//! The shell's state directory on the simulated disk.

use pico_core::Seed;
use pico_core::internal::records::{Kind, NEVER_EXPIRES, Record};
use pico_core::node::RecordBatch;
use pico_sim::case::DiskFault;
use pico_sim::disk::Disk;
use pico_sim::draw::Draw as _;

/// A simulated node seldom dies twice during its writes, so this test does little else.
#[test]
fn durable_records_survive_any_sequence_of_faults_crashes_and_power_losses() {
    for seed in 0..300 {
        let mut rng = Seed::from_u64(seed).into_rng();
        let disk = Disk::new(Seed::from_u64(seed).fork("disk").into_rng());
        let (mut dir, mut records) = disk.recover();
        let (mut durable, mut has_failed) = (Vec::new(), false);
        for version in 0..20 {
            let value = Some(vec![1; rng.piece(1_500)].into());
            let record = Record {
                kind: Kind::REVOCATION,
                key: [0].into(),
                version,
                expires: NEVER_EXPIRES,
                value,
            };
            records.push(record.clone());
            disk.set_fault(*rng.pick(&[
                None,
                None,
                Some(DiskFault::Errors),
                Some(DiskFault::Full),
            ]));
            let is_rewritten = has_failed || rng.chance(1, 3);
            let batch = if is_rewritten {
                RecordBatch::replace(records.clone())
            } else {
                RecordBatch::append(vec![record])
            };
            has_failed = dir.write(&batch).is_err();
            if rng.chance(2, 3) {
                while disk.step() {}
                if !has_failed {
                    durable.clone_from(&records);
                }
                assert!(disk.durable_records().starts_with(&durable), "seed {seed}");
                continue;
            }
            (0..rng.below(6)).for_each(|_| _ = disk.step());
            if rng.chance(1, 2) {
                disk.lose_power();
            }
            ((dir, records), has_failed) = (disk.recover(), false);
            assert!(records.starts_with(&durable), "seed {seed}");
        }
    }
}
