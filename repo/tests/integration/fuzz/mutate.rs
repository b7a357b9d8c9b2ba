//! Mutations of bytes and of JSON text, driven by a seed.

const MAX_INPUT_BYTES: usize = 64 << 10;

const NUMBERS: [u64; 14] =
    [0, 1, 2, 3, 16, 48, 255, 65_536, 65_537, 16 << 20, u32::MAX as u64, 1 << 63, u64::MAX - 15, u64::MAX];

const VALUES: [&str; 24] = [
    "null",
    "true",
    "-1",
    "0",
    "1",
    "2",
    "255",
    "4294967295",
    "4294967296",
    "18446744073709551615",
    "18446744073709551616",
    "-170141183460469231731687303715884105728",
    "1e999",
    "0.5",
    "[]",
    "{}",
    "[[[]],{}]",
    "\"\"",
    "\"../..\"",
    "\"\\u0000\"",
    "\"\\ud800\"",
    "\"0é0é0é0é0é0\"",
    "\"2022-04-08-15-52-é\"",
    "\"__meta_é.é\"",
];

/// SplitMix64, so that a seed generates the same inputs regardless of dependency versions.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A random number below `bound`, or 0 if `bound` is 0.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound.max(1) as u64) as usize
    }

    pub(crate) fn pick<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.below(all.len())]
    }

    /// A random boundary value, such as 0 or `u32::MAX`.
    pub(crate) fn number(&mut self) -> u64 {
        *self.pick(&NUMBERS)
    }

    /// Whether to recompute the checksums of a mutated input.
    pub(crate) fn reseals(&mut self) -> bool {
        self.below(10) > 0
    }
}

/// Applies one to three byte-level mutations to `input`.
pub(crate) fn bytes(random: &mut Random, input: &mut Vec<u8>) {
    for _ in 0..=random.below(3) {
        let at = random.below(input.len());
        let end = input.len().min(at + 1 + random.below(64));
        match random.below(8) {
            _ if input.is_empty() => input.push(random.next() as u8),
            0 | 1 => input[at] ^= 1 << random.below(8),
            2 => input[at] = random.next() as u8,
            3 => input.truncate(at),
            4 => drop(input.drain(at..end)),
            5 => {
                let (copy, to) = (input[at..end].repeat(1 + random.below(4)), random.below(input.len()));
                input.splice(to..to, copy);
            }
            _ => {
                // Fields of the binary formats are aligned to four bytes.
                let at = at & !3;
                let width = (*random.pick(&[4, 8])).min(input.len() - at);
                input[at..at + width].copy_from_slice(&random.number().to_le_bytes()[..width]);
            }
        }
    }
    input.truncate(MAX_INPUT_BYTES);
}

/// Mutates JSON text. Most mutations replace values, which keeps it well formed.
pub(crate) fn json(random: &mut Random, input: &mut Vec<u8>) {
    if random.below(4) == 0 {
        return bytes(random, input);
    }
    for _ in 0..=random.below(2) {
        let Some(value) = value_after(input, random.below(input.len())) else { continue };
        let other = value_after(input, random.below(input.len())).unwrap_or(value.clone());
        let replacement = match random.below(16) {
            0 => random.pick(&["[", "{\"a\":"]).repeat(1 + random.below(2_000)).into_bytes(),
            1 => format!("\"{}\"", "é".repeat(random.below(200))).into_bytes(),
            2..=7 => input[other].to_vec(),
            _ => random.pick(&VALUES).as_bytes().to_vec(),
        };
        input.splice(value, replacement);
    }
    input.truncate(MAX_INPUT_BYTES);
}

/// The byte range of the first JSON member value at or after `from`.
fn value_after(text: &[u8], from: usize) -> Option<std::ops::Range<usize>> {
    let start = from + text[from..].windows(2).position(|pair| pair == b"\":")? + 2;
    let (mut depth, mut quoted) = (0, false);
    for (at, byte) in text.iter().enumerate().skip(start) {
        match byte {
            b'"' if text[at - 1] != b'\\' => quoted = !quoted,
            _ if quoted => {}
            b',' | b']' | b'}' if depth == 0 => return Some(start..at),
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
    }
    None
}
