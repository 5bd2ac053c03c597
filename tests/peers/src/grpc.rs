//! Unary gRPC calls over one HTTP/2 connection. Unlike a generated client, this needs no `protoc`.

use anyhow::{Context as _, Result};
use bytes::{BufMut as _, Bytes};
use h2::client::SendRequest;
use http::Request;
use prost::Message;
use tokio::net::TcpStream;

/// Each message follows a compression flag and a 32-bit length.
const PREFIX_BYTES: usize = 5;

#[derive(Clone)]
pub(crate) struct Channel {
    url: String,
    sender: SendRequest<Bytes>,
}

impl Channel {
    pub(crate) async fn connect(url: &str) -> Result<Self> {
        let socket = TcpStream::connect(url.trim_start_matches("http://")).await?;
        socket.set_nodelay(true)?;
        let (sender, connection) = h2::client::handshake(socket).await?;
        tokio::spawn(connection);
        let url = url.to_owned();
        Ok(Self { url, sender })
    }

    pub(crate) async fn call<R: Message + Default>(
        &self,
        method: &str,
        message: &impl Message,
    ) -> Result<R> {
        let request = Request::post(format!("{}/{method}", self.url))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let mut frame = vec![0];
        frame.put_u32(message.encoded_len().try_into()?);
        message.encode(&mut frame)?;
        let mut sender = self.sender.clone().ready().await?;
        let (response, mut stream) = sender.send_request(request, false)?;
        stream.send_data(frame.into(), true)?;

        let (head, mut body) = response.await?.into_parts();
        let mut received = Vec::new();
        while let Some(chunk) = body.data().await.transpose()? {
            body.flow_control().release_capacity(chunk.len())?;
            received.put(chunk);
        }
        let status = body.trailers().await?.unwrap_or(head.headers);
        let reply = received.get(PREFIX_BYTES..);
        Ok(R::decode(reply.with_context(|| format!("{method} failed: {status:?}"))?)?)
    }
}
