//! Decides which nodes the target of a command means: a name, or the beginning of an id.

/// The minimum number of digits of an id prefix that identifies a node.
pub(super) const ID_DIGITS_MIN: usize = 4;

/// The text by which the user names a node.
pub(super) struct NodeTarget<'a> {
    text: &'a str,
    /// Whether a node has this name. Then the text never means an id, because a name such as `db01` may also be the
    /// beginning of another node's id.
    is_name: bool,
}

impl<'a> NodeTarget<'a> {
    /// `names` must include the nodes to which the command does not apply.
    pub(super) fn new<'n>(text: &'a str, mut names: impl Iterator<Item = &'n String>) -> Self {
        Self { text, is_name: names.any(|name| name == text) }
    }

    /// Whether the target means the node with this name and id.
    pub(super) fn means(&self, name: &str, id: &str) -> bool {
        if self.is_name {
            name == self.text
        } else {
            self.text.len() >= ID_DIGITS_MIN && id.starts_with(self.text)
        }
    }
}
