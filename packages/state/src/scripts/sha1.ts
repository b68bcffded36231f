/** SHA-1 (FIPS 180-4), by which Redis names scripts. A pure package has no `node:crypto`. */

const blockBytes = 64;

export function sha1(message: Uint8Array): Uint8Array {
  // The message, the byte 0x80, zeros, and its length in bits.
  const padded = new Uint8Array((Math.floor((message.length + 8) / blockBytes) + 1) * blockBytes);
  padded.set(message);
  padded[message.length] = 0x80;
  const view = new DataView(padded.buffer);
  view.setUint32(padded.length - 8, Math.floor(message.length / 2 ** 29));
  view.setUint32(padded.length - 4, message.length << 3);
  const state = Int32Array.of(0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476, 0xc3d2e1f0);
  const words = new Int32Array(80);
  for (let start = 0; start < padded.length; start += blockBytes) {
    for (let at = 0; at < 16; at++) words[at] = view.getInt32(start + 4 * at);
    addBlock(state, words);
  }
  const digest = new Uint8Array(20);
  state.forEach((word, at) => new DataView(digest.buffer).setInt32(4 * at, word));
  return digest;
}

function rotated(word: number, bits: number): number {
  return (word << bits) | (word >>> (32 - bits));
}

/**
 * Adds one block. The variables are not in arrays, because each shard hashes a script that is loaded, and with arrays
 * that takes milliseconds.
 */
function addBlock(state: Int32Array, words: Int32Array): void {
  const word = (at: number): number => words[at] as number;
  for (let at = 16; at < 80; at++) words[at] = rotated(word(at - 3) ^ word(at - 8) ^ word(at - 14) ^ word(at - 16), 1);
  let a = state[0] as number;
  let b = state[1] as number;
  let c = state[2] as number;
  let d = state[3] as number;
  let e = state[4] as number;
  for (let at = 0; at < 80; at++) {
    const next = (rotated(a, 5) + mixed(at, b, c, d) + e + word(at)) | 0;
    e = d;
    d = c;
    c = rotated(b, 30);
    b = a;
    a = next;
  }
  state[0] = (state[0] as number) + a;
  state[1] = (state[1] as number) + b;
  state[2] = (state[2] as number) + c;
  state[3] = (state[3] as number) + d;
  state[4] = (state[4] as number) + e;
}

/** The function of round `at`, plus its constant. */
function mixed(at: number, b: number, c: number, d: number): number {
  if (at < 20) return (((b & c) | (~b & d)) + 0x5a827999) | 0;
  if (at < 40) return ((b ^ c ^ d) + 0x6ed9eba1) | 0;
  if (at < 60) return (((b & c) | (b & d) | (c & d)) + 0x8f1bbcdc) | 0;
  return ((b ^ c ^ d) + 0xca62c1d6) | 0;
}
