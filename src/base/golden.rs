//! Golden bytes: the encodings that released programs write, for the tests that pin them.
//!
//! Each text file in `src/golden` has one `name hex` line per encoding. The tests are the
//! `golden.rs` files beside the encoders. They check both directions: a value encodes to its line,
//! and the line decodes to the value.
//!
//! A released line must never change, because other nodes and stored files depend on it. A new
//! message gets a new line: add a sample to the test, and copy the line that the failure prints.
//! There is deliberately no tool that regenerates the files, because it could change a released
//! line.

#![expect(clippy::unwrap_used, reason = "only tests use this module")]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The unchecked lines of one golden file, and the failures found so far.
pub struct Golden {
    unchecked: BTreeMap<String, Vec<u8>>,
    faults: Vec<String>,
}

impl Golden {
    /// Reads the file `<name>.txt`.
    pub fn open(name: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../golden/{name}.txt"));
        let text = std::fs::read_to_string(path).unwrap();
        let mut unchecked = BTreeMap::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (name, hex) = line.split_once(' ').unwrap();
            assert!(
                unchecked.insert(name.to_owned(), hex::decode(hex).unwrap()).is_none(),
                "{name} twice"
            );
        }
        Self { unchecked, faults: Vec::new() }
    }

    /// Compares an encoding with its line. Returns the bytes of the line, to be decoded. If there
    /// is no such line, records a failure for `finish` to report, and returns `encoded`.
    pub fn check(&mut self, name: &str, encoded: &[u8]) -> Vec<u8> {
        let Some(pinned) = self.unchecked.remove(name) else {
            self.faults.push(format!("not pinned yet: {name} {}", hex::encode(encoded)));
            return encoded.to_vec();
        };
        let was = hex::encode(&pinned);
        let is = hex::encode(encoded);
        assert!(was == is, "the released bytes of {name} changed\nwas {was}\nis  {is}");
        pinned
    }

    /// Returns the bytes of a line that older releases stored, and that no encoder writes any more.
    pub fn stored(&mut self, name: &str) -> Vec<u8> {
        self.unchecked.remove(name).unwrap()
    }

    /// Checks a value that travels as postcard, in both directions.
    pub fn check_postcard<T>(&mut self, name: &str, value: &T) -> Vec<u8>
    where
        T: Serialize + for<'de> Deserialize<'de> + PartialEq + Debug,
    {
        let pinned = self.check(name, &postcard::to_stdvec(value).unwrap());
        let (decoded, rest) = postcard::take_from_bytes::<T>(&pinned).unwrap();
        assert_eq!((&decoded, rest), (value, &[][..]), "{name}");
        pinned
    }

    /// Checks samples of an enum, which must cover all its variants.
    pub fn check_enum<T>(&mut self, name: &str, samples: &[T])
    where
        T: Serialize + for<'de> Deserialize<'de> + PartialEq + Debug,
    {
        let mut names = SampleNames::new(name);
        let pinned = samples.iter().map(|it| self.check_postcard(&names.next(it), it));
        assert_all_variants::<T>(&pinned.collect::<Vec<_>>());
    }

    /// Fails if a sample has no line, or a line has no sample.
    pub fn finish(mut self) {
        self.faults.extend(self.unchecked.keys().map(|name| format!("no sample for {name}")));
        assert!(self.faults.is_empty(), "\n{}\n", self.faults.join("\n"));
    }
}

/// A generator of sample names from variant names: `Request.Run`, then `Request.Run.2`.
pub struct SampleNames {
    prefix: String,
    counts: BTreeMap<String, usize>,
}

impl SampleNames {
    /// Returns a generator for the enum that is named `prefix`.
    pub fn new(prefix: &str) -> Self {
        Self { prefix: prefix.to_owned(), counts: BTreeMap::new() }
    }

    /// Returns the name of the next sample.
    pub fn next(&mut self, sample: &impl Debug) -> String {
        let variant: String =
            format!("{sample:?}").chars().take_while(char::is_ascii_alphanumeric).collect();
        let name = format!("{}.{variant}", self.prefix);
        let count = self.counts.entry(variant).or_default();
        *count += 1;
        if *count == 1 { name } else { format!("{name}.{count}") }
    }
}

/// Fails unless every variant of the enum `T` is among the encoded samples. The variants are found
/// by probing the decoder, so a new one cannot be overlooked.
pub fn assert_all_variants<'de, T: Deserialize<'de>>(samples: &[Vec<u8>]) {
    static INDEXES: [[u8; 1]; 128] = {
        let mut indexes = [[0]; 128];
        let mut index = 0_u8;
        while index < 128 {
            indexes[index as usize] = [index];
            index += 1;
        }
        indexes
    };
    // Each probe is a variant index alone. An unknown index fails with `SerdeDeCustom`. The index
    // of a variant with fields fails too, but with another error, because the fields are missing.
    let exists = |index: &&'static [u8; 1]| {
        !matches!(postcard::from_bytes::<T>(*index), Err(postcard::Error::SerdeDeCustom))
    };
    let variants: BTreeSet<u8> = INDEXES.iter().filter(exists).map(|[index]| *index).collect();
    let sampled: BTreeSet<u8> = samples.iter().map(|bytes| bytes[0]).collect();
    assert_eq!(sampled, variants, "each variant of {} needs a sample", std::any::type_name::<T>());
}

#[test]
#[should_panic(expected = "each variant of")]
fn a_variant_without_a_sample_is_noticed() {
    assert_all_variants::<Result<u8, u8>>(&[vec![0, 7]]);
}

#[test]
#[should_panic(expected = "the released bytes of sample changed")]
fn a_changed_byte_is_noticed() {
    let unchecked = BTreeMap::from([("sample".to_owned(), vec![1, 2])]);
    Golden { unchecked, faults: Vec::new() }.check("sample", &[1, 3]);
}
