//! Builds the status of one durable actor from the data of its shard.

use gritmesh_runtime::frame::FRAME_BYTES_MAX;
use gritmesh_shard::{HistoryProof, Horizon, LoggedStep, PendingMessage, StateAtStep, StoredDeadLetter};
use gritmesh_store::ObjectId;

use super::{CutStatus, HistoryStatus, LetterStatus, MessageStatus, StateStatus, StepStatus};
use crate::admin;

impl StepStatus {
    pub(crate) fn of(step: &LoggedStep) -> Self {
        Self {
            id: step.id.to_string(),
            previous: step.previous.map(|id| id.to_string()),
            number: step.number,
            time_unix_ms: step.time_unix_ms,
            method: step.method.clone(),
            epoch: step.epoch,
            points: Some(step.cost).filter(|cost| *cost > 0),
            bytes: step.bytes,
            objects: step.objects,
            sent: step.sent,
            from: step.from.as_ref().map(|(from, _)| from.to_string()),
            sequence: step.from.as_ref().map(|(_, sequence)| *sequence),
            cut: step.horizon.as_ref().map(CutStatus::of),
        }
    }
}

impl CutStatus {
    fn of(horizon: &Horizon) -> Self {
        Self {
            steps: horizon.cut_steps(),
            previous: horizon.previous.to_string(),
            time_unix_ms: horizon.time_unix_ms,
            reason: horizon.reason.as_str().to_owned(),
        }
    }
}

impl StateStatus {
    pub(crate) fn of(shown: &StateAtStep) -> Self {
        let (senders, receivers) = shown.peers;
        // If the state has no JSON form, such as a map with numeric keys, the reason is shown instead.
        let json = |bytes: &Vec<u8>| {
            gritmesh_actor::codec::to_json(bytes).unwrap_or_else(|error| error.to_string().into())
        };
        Self {
            id: shown.id.to_string(),
            number: shown.number,
            state: shown.state.as_ref().map_or(serde_json::Value::Null, json),
            collections: shown.collections.iter().cloned().collect(),
            senders,
            receivers,
        }
    }
}

impl HistoryStatus {
    pub(crate) fn of(proof: &HistoryProof) -> Self {
        Self {
            head: proof.head.id.to_string(),
            number: proof.head.number,
            steps: proof.steps,
            oldest: proof.oldest.to_string(),
            bytes: proof.bytes,
            whole: proof.is_whole,
            cut: proof.head.horizon.as_ref().map(CutStatus::of),
        }
    }
}

impl LetterStatus {
    /// Returns the status of each letter. The list must fit into one frame, so the details of all failures
    /// together are limited to a quarter of a frame.
    pub(crate) fn list(letters: &[StoredDeadLetter]) -> Vec<Self> {
        letters.iter().map(|letter| Self::of(letter, FRAME_BYTES_MAX / 4 / letters.len())).collect()
    }

    fn of(letter: &StoredDeadLetter, detail_bytes: usize) -> Self {
        let (row, detail) = (&letter.row, &letter.row.failure.detail);
        Self {
            sender: admin::sender_text(letter.sender.as_ref()),
            sequence: letter.sequence,
            reminder: row.reminder.clone(),
            id: row.id.to_string(),
            time_unix_ms: row.time_unix_ms,
            method: row.method.clone(),
            code: row.failure.code.as_str().to_owned(),
            detail: detail[..detail.floor_char_boundary(detail_bytes)].to_owned(),
        }
    }
}

impl MessageStatus {
    pub(crate) fn of(message: &PendingMessage) -> Self {
        Self {
            receiver: message.receiver.to_string(),
            sequence: message.sequence,
            id: ObjectId::from_bytes(message.id).to_string(),
            method: message.method.to_string(),
            arguments: message.arguments.to_vec(),
            key: None,
            principal: None,
        }
    }

    /// The message of a dead letter.
    pub(crate) fn of_letter(letter: &StoredDeadLetter, arguments: &[u8], key: Option<String>) -> Self {
        Self {
            receiver: letter.receiver.to_string(),
            sequence: letter.sequence,
            id: letter.row.id.to_string(),
            method: letter.row.method.clone(),
            arguments: arguments.to_vec(),
            key,
            principal: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_actor::codec;
    use serde::{Deserialize, Serialize};

    use super::*;

    #[test]
    fn earlier_releases_exchange_messages_with_this_one() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Earlier {
            receiver: String,
            sequence: u64,
            id: String,
            method: String,
            arguments: Vec<u8>,
            key: Option<String>,
            principal: Option<String>,
        }
        let [receiver, id, method] = ["order/7", "00", "pay"].map(str::to_owned);
        let arguments = vec![0x91, 7];
        let earlier = Earlier { receiver, sequence: 1, id, method, arguments, key: None, principal: None };
        let message: MessageStatus = codec::decode(&codec::encode(&earlier).unwrap()).unwrap();
        assert_eq!(codec::decode::<Earlier>(&codec::encode(&message).unwrap()).unwrap(), earlier);
    }
}
