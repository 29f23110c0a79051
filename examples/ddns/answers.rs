//! The DNS server.
#![expect(clippy::disallowed_methods, reason = "a DNS server opens a port")]

use std::net::Ipv4Addr;
use std::time::Duration;

use async_trait::async_trait;
use hickory_server::Server;
use hickory_server::net::runtime::Time;
use hickory_server::proto::ProtoError;
use hickory_server::proto::op::{Edns, Header, HeaderCounts, Metadata, OpCode, ResponseCode};
use hickory_server::proto::rr::rdata::SRV;
use hickory_server::proto::rr::{self, DNSClass, Name, RData};
use hickory_server::server::{Request, RequestHandler, ResponseHandler, ResponseInfo};
use hickory_server::zone_handler::MessageResponseBuilder;
use tokio::net::{TcpListener, UdpSocket};
use zk_client::Client;
use zk_recipes::Ddns;
use zk_recipes::discovery::{Record, RecordType};

use crate::SERVICES_PATH;

/// The start of the line that contains the port of the server.
pub(crate) const PORT_LINE_PREFIX: &str = "answers at port ";

/// The server is the authority for this name and all names below it.
const ZONE: &str = "example.com.";

/// The number of seconds for which clients may cache an answer.
const TTL_SECONDS: u32 = 5;

/// The server closes a connection that sends no query for this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Answers queries until the process is killed.
pub(crate) async fn serve(servers: &str, port: u16) -> anyhow::Result<()> {
    let zk = Client::connect(servers).await?;
    let names = Ddns::new(&zk, SERVICES_PATH);
    names.ready().await?;

    // Clients use TCP for answers that are too long for UDP.
    let tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
    let address = tcp.local_addr()?;
    let mut server = Server::new(QueryHandler {
        zone: ZONE.parse()?,
        names,
    });
    server.register_socket(UdpSocket::bind(address).await?);
    server.register_listener(tcp, IDLE_TIMEOUT, 1);
    println!("{PORT_LINE_PREFIX}{}", address.port());
    Ok(server.block_until_done().await?)
}

struct QueryHandler {
    zone: Name,
    names: Ddns,
}

#[async_trait]
impl RequestHandler for QueryHandler {
    async fn handle_request<R: ResponseHandler, T: Time>(
        &self,
        request: &Request,
        mut client: R,
    ) -> ResponseInfo {
        let mut metadata = Metadata::response_from_request(&request.metadata);
        let records = self.find_records(request).unwrap_or_else(|code| {
            metadata.response_code = code;
            Vec::new()
        });
        metadata.authoritative = matches!(
            metadata.response_code,
            ResponseCode::NoError | ResponseCode::NXDomain
        );
        let edns = request.edns.as_ref().map(|request| {
            let mut edns = Edns::new();
            edns.set_max_payload(request.max_payload());
            edns
        });
        // The answer has no SOA record, so clients do not cache that a name is missing.
        let answer = MessageResponseBuilder::new(&request.queries, edns.as_ref());
        let answer = answer.build(metadata, &records, [], [], []);
        client.send_response(answer).await.unwrap_or_else(|error| {
            println!("cannot answer: {error}");
            let counts = HeaderCounts::default();
            Header { metadata, counts }.into()
        })
    }
}

impl QueryHandler {
    fn find_records(&self, request: &Request) -> Result<Vec<rr::Record>, ResponseCode> {
        // RFC 6891, section 6.1.3.
        if request.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
            return Err(ResponseCode::BADVERS);
        }
        if request.metadata.op_code != OpCode::Query {
            return Err(ResponseCode::NotImp);
        }
        let query = request
            .request_info()
            .map_err(|_| ResponseCode::FormErr)?
            .query
            .original();
        let name = query.name();
        // NXDOMAIN would claim that a name of somebody else does not exist.
        let is_own_class = matches!(query.query_class(), DNSClass::IN | DNSClass::ANY);
        if !is_own_class || !self.zone.zone_of(name) {
            return Err(ResponseCode::Refused);
        }
        let record_type = match query.query_type() {
            rr::RecordType::A => Some(RecordType::A),
            rr::RecordType::AAAA => Some(RecordType::Aaaa),
            rr::RecordType::SRV => Some(RecordType::Srv),
            _ => None,
        };
        let found = self
            .names
            .lookup(&name.to_ascii(), record_type.unwrap_or(RecordType::A));
        let found = found.or_else(|| (*name == self.zone).then(Vec::new));
        let mut records = found.ok_or(ResponseCode::NXDomain)?;
        if record_type.is_none() {
            // The name exists, but it has no records of this type.
            records.clear();
        }
        let records = records.into_iter().map(|record| {
            Ok(rr::Record::from_rdata(
                name.clone(),
                TTL_SECONDS,
                to_record_data(record)?,
            ))
        });
        records.collect::<Result<_, ProtoError>>().map_err(|error| {
            println!("cannot answer for {name}: {error}");
            ResponseCode::ServFail
        })
    }
}

fn to_record_data(record: Record) -> Result<RData, ProtoError> {
    Ok(match record {
        Record::A(address) => RData::A(address.into()),
        Record::Aaaa(address) => RData::AAAA(address.into()),
        Record::Srv {
            priority,
            weight,
            port,
            target,
            ..
        } => RData::SRV(SRV::new(priority, weight, port, Name::from_ascii(target)?)),
        _ => return Err("unknown type of record".into()),
    })
}
