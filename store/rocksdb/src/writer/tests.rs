use super::*;

fn batch(bytes: usize) -> Arc<Batch> {
    Arc::new(Batch::synced(vec![Change::put(Table::NODE, *b"k", vec![0; bytes])]))
}

fn waiting(bytes: usize) -> QueuedBatch {
    let batch = batch(bytes);
    QueuedBatch { bytes: bytes_of(&batch), batch: Some(batch), done: Box::new(drop) }
}

fn queue(sizes: &[usize]) -> Queue {
    let waiting: VecDeque<QueuedBatch> = sizes.iter().map(|size| waiting(*size)).collect();
    let bytes = waiting.iter().map(|waiting| waiting.bytes).sum();
    Queue { batches: waiting.len(), bytes, waiting, writing: false, closed: false }
}

#[test]
fn a_group_contains_the_batches_of_one_write() {
    let half = BYTES_PER_WRITE / 2;
    let mut queue = queue(&[half, half / 2, half, 2 * BYTES_PER_WRITE, 1]);
    let groups: Vec<usize> =
        std::iter::from_fn(|| Some(queue.take_group().len()).filter(|len| *len > 0)).collect();
    assert_eq!(groups, [2, 1, 1, 1], "a batch above the limit of a write gets its own write");
    assert_eq!((queue.batches, queue.bytes), (0, 0));
}

#[test]
fn many_small_batches_form_one_group() {
    assert_eq!(queue(&[100; 1000]).take_group().len(), 1000);
}

#[test]
fn the_queue_is_bounded_by_number_and_by_bytes() {
    assert!(queue(&[0; BATCHES_WAITING_MAX - 1]).has_room(1));
    assert!(!queue(&[0; BATCHES_WAITING_MAX]).has_room(1));
    assert!(!queue(&[1]).has_room(BYTES_WAITING_MAX));
    assert!(queue(&[]).has_room(2 * BYTES_WAITING_MAX), "an empty queue accepts a large batch");
}
