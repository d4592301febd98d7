//! Uploads to holders whose disks are full.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::future::maybe_done;
use gritmesh_core::LargeObjectError;
use gritmesh_runtime::{DiskSpace, FailureCode};

use super::super::object_cluster::{ObjectCluster, refused};
use crate::options::DiskFaults;
use crate::world::NodeIndex;

/// An upload fails if its last piece does, although the earlier pieces are stored and the catalog has room again.
pub(super) fn lose_last_piece(bench: &mut ObjectCluster) {
    // The leaves fill the window, so the index is sent only when the end of the upload is polled again.
    let full = bench.options.limits.objects.upload_window.max(2) - 1;
    let (content, objects) = (bench.leaves(full), bench.anywhere());
    let mut upload = objects.upload().expect("a permit is free");
    assert_eq!(bench.wait(upload.push(&content.bytes)), Ok(()));
    let mut ending = pin!(maybe_done(upload.finish(None)));
    let nodes = bench.shuffled_nodes().split_off(bench.below(2));
    for free_mib in [900_u64, 100_000] {
        let _ended_or_not = ending.as_mut().now_or_never();
        bench.sim.advance(Duration::from_millis(500));
        let space = DiskSpace { free_bytes: free_mib << 20, reserve_bytes: 1 << 30 };
        nodes.iter().for_each(|node| bench.sim.world_mut().set_disk_space(NodeIndex(*node), space));
    }
    bench.wait(ending.as_mut());
    match ending.as_mut().take_output().expect("the upload has ended") {
        Ok(_) => {
            let is_stored = content.parts.iter().all(|part| bench.holders(part.id).len() >= 2);
            assert!(is_stored, "an object is acknowledged although full disks have refused a piece");
        }
        Err(error) => {
            assert_eq!(error, LargeObjectError::Full, "an upload whose last piece is refused");
            assert_eq!(bench.entry(&objects, content.id), None, "an object whose last piece is refused");
        }
    }
}

/// A piece is accepted while a majority of its holders has room.
pub(super) fn full_disks(bench: &mut ObjectCluster) {
    let (nodes, objects) = (bench.shuffled_nodes(), bench.anywhere());
    let (full, upload) = (DiskFaults { full: true, ..DiskFaults::default() }, objects.new_upload());
    let (parts, content) = (bench.small_parts(3), bench.leaves(0));
    bench.sim.world_mut().set_disk_faults(NodeIndex(nodes[0]), full);
    assert_eq!(bench.send(&objects, upload, &parts[..1]), Ok(()), "with one full disk");
    bench.sim.world_mut().set_disk_faults(NodeIndex(nodes[1]), full);
    let error = refused("an upload to full disks", bench.stream(&objects, &content), FailureCode::DiskFull);
    assert_eq!(error, LargeObjectError::Full);
    let mut sent = objects.upload_pieces(upload).expect("a permit is free");
    assert_eq!(bench.wait(sent.push(parts[1].bytes.clone())), Ok(()));
    assert_eq!(bench.wait(sent.finish()), Err(LargeObjectError::Full));
    bench.sim.advance(Duration::from_millis(20));
    assert_eq!(
        bench.wait(objects.missing(upload, vec![parts[1].id])),
        Ok(vec![parts[1].id]),
        "on full disks"
    );
    bench.sim.end_faults();
    let _refused_or_not = bench.wait(sent.push(parts[2].bytes.clone()));
    assert_eq!(bench.wait(sent.finish()), Err(LargeObjectError::BrokenUpload), "after a piece has failed");
}
