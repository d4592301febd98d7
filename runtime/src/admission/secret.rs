//! The secret that all nodes of a cluster share.

use argon2::{Algorithm, Argon2, Params, Version};

use crate::identity::NodeId;

/// Minimum length of a secret, in characters. A shorter secret can be guessed, even though each guess is
/// slow.
pub const SECRET_CHARS_MIN: usize = 16;

/// Maximum length of a secret, in characters. More would not add security.
pub const SECRET_CHARS_MAX: usize = 1024;

/// Maximum number of secrets of one node: the new one, the old one, and a few that an operator did not
/// remove.
pub const SECRETS_MAX: usize = 8;

/// Argon2id parameters: the second recommendation of RFC 9106, but with one lane. One derivation takes 64 MiB
/// and three passes. A node pays this cost once for each of its secrets. An attacker who guesses the secret
/// pays it for every guess.
const MEMORY_KIB: u32 = 64 * 1024;
const PASSES: u32 = 3;
const LANES: u32 = 1;

/// The same salt for all clusters: two nodes must derive the same key before they have exchanged anything.
const SALT: &[u8] = b"gritmesh 2026 cluster secret";

/// The key derived from the cluster's secret, or the fixed key of a cluster without a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; 32]);

impl Secret {
    /// The fixed key that a cluster uses if it has no configured secret.
    pub fn none() -> Self {
        Self(blake3::derive_key("gritmesh 2026 no cluster secret", &[]))
    }

    /// Derives the key from a text by Argon2id. This is deliberately slow and uses 64 MiB of memory.
    pub fn from_text(text: &str) -> Self {
        let params =
            Params::new(MEMORY_KIB, PASSES, LANES, None).expect("the parameters are in Argon2's ranges");
        let mut key = [0; 32];
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into(text.as_bytes(), SALT, &mut key)
            .expect("Argon2 accepts the lengths of the text, the salt and the key");
        Self(key)
    }

    /// A proof that `prover` knows the secret. It is valid only for this pair of nonces.
    pub fn proof(
        &self,
        prover: NodeId,
        verifier: NodeId,
        prover_nonce: u64,
        verifier_nonce: u64,
    ) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&prover.0);
        hasher.update(&verifier.0);
        hasher.update(&prover_nonce.to_le_bytes());
        hasher.update(&verifier_nonce.to_le_bytes());
        *hasher.finalize().as_bytes()
    }

    /// Compares two proofs in constant time.
    pub fn verify(&self, expected: [u8; 32], proof: [u8; 32]) -> bool {
        blake3::Hash::from_bytes(expected) == blake3::Hash::from_bytes(proof)
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The secrets of a node. The node makes its own proofs with the first secret, and accepts a peer's proof
/// made with any of them. So an operator can change the secret of a running cluster, one node after the
/// other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secrets {
    first: Secret,
    others: Vec<Secret>,
}

impl Secrets {
    /// The value for a cluster that has no configured secret. It contains only the fixed key.
    pub fn none() -> Self {
        Secret::none().into()
    }

    /// Derives one key from each text. Returns [`Self::none`] if there is no text. Each derivation takes as
    /// long as [`Secret::from_text`]. Texts beyond [`SECRETS_MAX`] are ignored.
    pub fn from_texts<'a>(texts: impl IntoIterator<Item = &'a str>) -> Self {
        let mut secrets = texts.into_iter().take(SECRETS_MAX).map(Secret::from_text);
        match secrets.next() {
            Some(first) => Self { first, others: secrets.collect() },
            None => Self::none(),
        }
    }

    /// The secret that the node uses for its own proofs.
    pub const fn first(&self) -> &Secret {
        &self.first
    }

    /// The secret with which a peer made `proof`. `expected` computes the valid proof for a given secret.
    pub fn matching(&self, proof: [u8; 32], expected: impl Fn(&Secret) -> [u8; 32]) -> Option<&Secret> {
        let mut all = std::iter::once(&self.first).chain(&self.others);
        all.find(|secret| secret.verify(expected(secret), proof))
    }
}

impl From<Secret> for Secrets {
    fn from(first: Secret) -> Self {
        Self { first, others: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId([1; 32]);
    const B: NodeId = NodeId([2; 32]);

    /// Nodes of different builds must derive the same key. The expected one is from Argon2's reference implementation.
    #[test]
    fn the_key_of_a_text_never_changes() {
        let key = Secret::from_text("correct horse battery staple").0;
        let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(key, "a92d6ed4a9ef589e8b0937fafe1c8209844f97427eee673313766f2d3b9460c6");
    }

    #[test]
    fn a_proof_is_valid_for_one_pair_of_nonces_and_one_direction() {
        let secret = Secret::none();
        let proof = secret.proof(A, B, 10, 20);
        assert!(secret.verify(secret.proof(A, B, 10, 20), proof));
        for other in [
            secret.proof(B, A, 10, 20),
            secret.proof(A, B, 10, 21),
            Secret::from_text("t").proof(A, B, 10, 20),
        ] {
            assert!(!secret.verify(other, proof));
        }
    }

    #[test]
    fn the_first_secret_makes_proofs_and_all_secrets_accept_them() {
        let secrets = Secrets::from_texts(["new", "old"]);
        let (new, old) = (Secret::from_text("new"), Secret::from_text("old"));
        assert_eq!(secrets.first(), &new);
        let matching = |secret: &Secret| {
            let proof = secret.proof(A, B, 1, 2);
            secrets.matching(proof, |secret| secret.proof(A, B, 1, 2)).cloned()
        };
        assert_eq!(matching(&new), Some(new.clone()));
        assert_eq!(matching(&old), Some(old.clone()));
        assert_eq!(matching(&Secret::none()), None);
        assert_eq!(Secrets::from_texts([]), Secrets::none());
    }
}
