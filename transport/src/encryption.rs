//! Encrypts connections, and detects a peer with this node's own key.
//!
//! **Problem.** A connection may lead back to the same process through a load balancer, a proxy or a router. Or
//! another node may run on a copy of the data directory. In both cases the peer has this node's own key, and
//! libp2p closes such a connection before any message is exchanged.
//!
//! **Design.** If both ends have the same key, they exchange the random numbers of their processes before
//! libp2p sees the connection. Equal numbers mean that the connection leads back to the same process. Usually
//! the keys differ, and then nothing is exchanged.

use std::io;

use futures::future::BoxFuture;
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::core::UpgradeInfo;
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use libp2p::{PeerId, noise};

/// The noise protocol, followed by the exchange of process numbers.
#[derive(Clone)]
pub(crate) struct Encryption {
    pub(crate) noise: noise::Config,
    pub(crate) own: PeerId,
    /// The random number of this process. It distinguishes this process from others with the same key.
    pub(crate) process: u64,
}

/// The reason why a connection could not be encrypted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EncryptionError {
    #[error(transparent)]
    Noise(#[from] noise::Error),
    #[error("a peer with this node's key did not send its process number: {0}")]
    NoProcessNumber(#[from] io::Error),
    #[error("the connection leads back to this process")]
    Itself,
}

impl Encryption {
    /// Returns an error if the other end of the connection is this process.
    async fn reject_self<S: AsyncRead + AsyncWrite + Unpin>(
        self,
        (peer, mut stream): (PeerId, S),
    ) -> Result<(PeerId, S), EncryptionError> {
        if peer == self.own {
            stream.write_all(&self.process.to_le_bytes()).await?;
            stream.flush().await?;
            let mut other = [0; size_of::<u64>()];
            stream.read_exact(&mut other).await?;
            if u64::from_le_bytes(other) == self.process {
                return Err(EncryptionError::Itself);
            }
        }
        Ok((peer, stream))
    }
}

impl UpgradeInfo for Encryption {
    type Info = <noise::Config as UpgradeInfo>::Info;
    type InfoIter = <noise::Config as UpgradeInfo>::InfoIter;

    fn protocol_info(&self) -> Self::InfoIter {
        self.noise.protocol_info()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> InboundConnectionUpgrade<S> for Encryption {
    type Output = (PeerId, noise::Output<S>);
    type Error = EncryptionError;
    type Future = BoxFuture<'static, Result<Self::Output, Self::Error>>;

    fn upgrade_inbound(self, socket: S, info: Self::Info) -> Self::Future {
        Box::pin(async move {
            let encrypted = self.noise.clone().upgrade_inbound(socket, info).await?;
            self.reject_self(encrypted).await
        })
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> OutboundConnectionUpgrade<S> for Encryption {
    type Output = (PeerId, noise::Output<S>);
    type Error = EncryptionError;
    type Future = BoxFuture<'static, Result<Self::Output, Self::Error>>;

    fn upgrade_outbound(self, socket: S, info: Self::Info) -> Self::Future {
        Box::pin(async move {
            let encrypted = self.noise.clone().upgrade_outbound(socket, info).await?;
            self.reject_self(encrypted).await
        })
    }
}
