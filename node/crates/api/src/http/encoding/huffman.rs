//! Canonical Huffman codes, as RFC 1951 defines them.

/// Four codes of this length fit into one write.
const LENGTH_MAX: u8 = 12;

/// A code for an alphabet of `N` symbols.
pub(super) struct Code<const N: usize> {
    /// The number of bits of each symbol; 0 if it does not occur.
    pub(super) lengths: [u8; N],
    /// The bits of each symbol, the first one lowest.
    bits: [u16; N],
}

impl<const N: usize> Code<N> {
    /// Builds the code for symbols that occur so often.
    pub(super) fn new(mut counts: [u32; N]) -> Self {
        // Some decoders reject a code with fewer than two symbols.
        counts.iter_mut().take(2).for_each(|count| *count = 1.max(*count));
        let mut symbols: Vec<usize> = (0..N).filter(|symbol| counts[*symbol] > 0).collect();
        symbols.sort_by_key(|symbol| counts[*symbol]);
        // Raising the counts of rare symbols shortens the longest codes.
        let mut count_min = 1.max(counts.iter().sum::<u32>() >> (LENGTH_MAX - 1));
        let depths = loop {
            let depths = depths(symbols.iter().map(|symbol| count_min.max(counts[*symbol])).collect());
            if depths.iter().all(|depth| *depth <= LENGTH_MAX) {
                break depths;
            }
            count_min *= 2;
        };
        let mut code = Self { lengths: [0; N], bits: [0; N] };
        symbols.iter().zip(depths).for_each(|(symbol, depth)| code.lengths[*symbol] = depth);
        symbols.sort_by_key(|symbol| (code.lengths[*symbol], *symbol));
        // The next code, aligned to the highest bit.
        let mut next = 0_u16;
        for symbol in symbols {
            code.bits[symbol] = next.reverse_bits();
            next = next.wrapping_add(1 << (16 - code.lengths[symbol]));
        }
        code
    }

    /// Returns the bits of a symbol and their number.
    #[inline(always)]
    pub(super) fn of(&self, symbol: usize) -> (u32, u32) {
        (self.bits[symbol].into(), self.lengths[symbol].into())
    }
}

/// Returns the depth of each leaf in the Huffman tree of two or more ascending weights.
fn depths(mut weights: Vec<u32>) -> Vec<u8> {
    let leaves = weights.len();
    let mut parents = vec![0; 2 * leaves - 2];
    // Inner nodes are appended in ascending order, so the lightest node is the first unused leaf or the first unused inner node.
    let (mut leaf, mut inner) = (0, leaves);
    for parent in leaves..2 * leaves - 1 {
        let mut weight = 0;
        for _ in 0..2 {
            let takes_leaf = leaf < leaves && weights.get(inner).is_none_or(|other| weights[leaf] <= *other);
            let child = if takes_leaf { &mut leaf } else { &mut inner };
            parents[*child] = parent;
            weight += weights[*child];
            *child += 1;
        }
        weights.push(weight);
    }
    let mut depths = vec![0; weights.len()];
    (0..parents.len()).rev().for_each(|node| depths[node] = depths[parents[node]] + 1);
    depths.truncate(leaves);
    depths
}
