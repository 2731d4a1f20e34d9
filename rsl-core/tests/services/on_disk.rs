//! A small state on disk, which keeps a sum in one file.

#![cfg(all(unix, feature = "testing", feature = "tls", feature = "metrics-server"))]

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rsl_core::replicated::{
    Batch, DiskApplication, Member, Notes, Replicated, Settings, Snapshot, StoreResult,
};

struct Stored {
    sum: u64,
    notes: BTreeMap<u32, Vec<u8>>,
    directory: PathBuf,
}

fn open(directory: &Path) -> StoreResult<Stored> {
    let (sum, notes) = match fs::read(directory.join("sum")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Default::default(),
        bytes => serde_json::from_slice(&bytes?)?,
    };
    Ok(Stored { sum, notes, directory: directory.to_owned() })
}

impl DiskApplication for Stored {
    type Command = u64;
    type Answer = u64;

    fn apply(&mut self, batch: Batch<'_, u64, u64>) -> StoreResult<()> {
        self.notes.extend(batch.run(|more, _| {
            self.sum += more;
            StoreResult::Ok(self.sum)
        })?);
        Ok(())
    }

    fn sync(&mut self, notes: Notes) -> StoreResult<()> {
        self.notes.extend(notes);
        let mut file = fs::File::create(self.directory.join("new"))?;
        file.write_all(&serde_json::to_vec(&(self.sum, &self.notes))?)?;
        file.sync_all()?;
        fs::rename(self.directory.join("new"), self.directory.join("sum"))?;
        // Windows opens no directory. There the new name becomes durable with its file.
        Ok(if cfg!(windows) { file } else { fs::File::open(&self.directory)? }.sync_all()?)
    }

    fn note(&self, key: u32) -> StoreResult<Option<Vec<u8>>> {
        Ok(self.notes.get(&key).cloned())
    }

    fn snapshot(&self) -> StoreResult<Snapshot> {
        let sum = self.sum;
        Ok(Box::new(move |file| write!(file, "{sum}")))
    }

    fn load(&mut self, file: &mut dyn Read) -> StoreResult<()> {
        self.sum = io::read_to_string(file)?.parse()?;
        Ok(())
    }
}

// The tests.

type Service = Replicated<rsl_core::replicated::OnDisk<Stored>>;

const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Free addresses on loopback, in a part of it that is this process's own.
pub(crate) fn addresses(count: u8) -> Vec<String> {
    let [low, high, ..] = std::process::id().to_le_bytes();
    let free = |last| {
        let ip = Ipv4Addr::new(127, 1 + high % 63, low, last);
        let is_free = |port: &u16| [*port, port + 1].iter().all(|at| TcpListener::bind((ip, *at)).is_ok());
        format!("{ip}:{}", (9000..10_000).find(is_free).unwrap())
    };
    (1..=count).map(free).collect()
}

async fn start_stored(data: &Path, id: &str, addresses: &[String]) -> StoreResult<Service> {
    let members = (1..).zip(addresses).map(|(id, at)| Member::new(&format!("{id}"), at));
    let settings = Settings::new(data, id, &members.collect::<Result<Vec<_>, _>>()?)?;
    Ok(Replicated::start_on_disk(settings, open).await?)
}

async fn five_members_with_tls_metrics_and_a_backup(data: &Path) -> StoreResult<()> {
    let own = rcgen::generate_simple_self_signed(["rsl".to_owned()])?;
    let certificates = data.join("certs");
    fs::create_dir_all(&certificates)?;
    test_support::write_private(
        certificates.join("rsl.pem"),
        own.cert.pem() + &own.signing_key.serialize_pem(),
    )?;
    let thumbprint = rsl_core::replica::Thumbprint::sha1(own.cert.der()).to_string();
    rsl_core::replica::Tls::process()
        .set_source(rsl_core::replica::CertificateSource::Directory(certificates))?;
    let probes = "127.0.0.1:0";

    rsl_core::replica::Tls::process().set_thumbprints(Some(&thumbprint), None, false, false)?;
    let _server = rsl_core::metrics::Server::start(probes.parse()?)?;

    let (five, mut set) = (addresses(5), Vec::new());
    for id in ["1", "2", "3", "4", "5"] {
        rsl_core::replicated::init_directory(data.join(id))?;
        set.push(start_stored(data, id, &five).await?);
    }
    for (number, sum) in (1..).zip(&set) {
        let id = rsl_core::replicated::RequestId { client: 1, number };
        assert_eq!(sum.write_once_anywhere(id, &5, WRITE_TIMEOUT).await?, 5 * number);
    }
    let mut page = TcpStream::connect(_server.address())?;
    page.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let page = io::read_to_string(page)?;
    assert_eq!(page.lines().filter(|line| line.starts_with("rsl_tls{") && line.ends_with(" 1")).count(), 5);

    let sum = &set[0];
    sum.backup(data.join("sum.backup")).await?;
    for sum in set {
        sum.shutdown().await;
    }

    let (new, one) = (data.join("new"), addresses(1));
    let members = [Member::new("1", &one[0])?];
    rsl_core::replicated::restore_backup(&data.join("sum.backup"), &new, members[0].id(), &members)?;
    for expected in [30, 35] {
        let sum = start_stored(&new, "1", &one).await?;
        assert_eq!(sum.write_anywhere(&5, WRITE_TIMEOUT).await?, expected);
        sum.shutdown().await;
    }
    Ok(())
}

/// It switches TLS on for the whole process, and counts the replicas there.
#[test]
fn a_store_serves_with_tls_and_metrics_and_is_restored() {
    crate::child::in_child(&[], async {
        let data = tempfile::tempdir().unwrap();

        five_members_with_tls_metrics_and_a_backup(&data.path().join("five")).await.unwrap();
    });
}
