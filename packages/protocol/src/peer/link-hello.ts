/**
 * The first frame of each side of a link: its identity. The layout never changes, so that any two versions can tell
 * each other why they are incompatible. Later versions append fields, which this code ignores.
 */
import { ByteReader, ByteWriter, type Codec, codec, namePattern, unlessMalformed } from "@quipu/core";
import { randomId } from "./fields.ts";

export const helloNonceBytes = 32;

export const nodeNameMax = 63;

/** "QPH", and the version of this layout in the highest byte. */
const magic = 0x01_485051;

export function isNodeName(name: string): boolean {
  return namePattern.test(name);
}

const nonce: Codec<Uint8Array> = {
  bytesMin: helloNonceBytes,
  write: (writer, bytes) => writer.raw(bytes),
  read: (reader) => Uint8Array.from({ length: helloNonceBytes }, () => reader.u8()),
};

const name = codec.mapped(
  codec.list(codec.u8, nodeNameMax),
  (text: string) => Array.from(text, (character) => character.charCodeAt(0)),
  (codes) => String.fromCharCode(...codes),
);

const helloFields = codec.struct({
  /** Supported versions of the stream between nodes; `versionMin <= versionMax`. */
  versionMin: codec.u16,
  versionMax: codec.u16,
  /** The id of the cluster, below 2^48; 0 if the node has not joined one. */
  cluster: randomId,
  /** The number of the node; 0 if it has none yet. */
  node: codec.u16,
  /** The member id of the node; 0 if it accepts no datagrams yet. */
  member: codec.u32,
  /** Random for each process, below 2^48: distinguishes two processes with the same name. */
  process: randomId,
  /** The node's feature levels. Version 1.0 expects them here, but only a bootstrap or a join compares levels. */
  featureLevelMin: codec.u16,
  featureLevelMax: codec.u16,
  /** {@link helloNonceBytes} random bytes that are never reused, so that an old proof cannot be replayed. */
  nonce,
  name,
});

export type LinkHello = codec.ValueOf<typeof helloFields>;

const helloCodec = codec.checked(helloFields, helloFault);

/** Throws InvariantViolation for a hello that is out of bounds, which is a bug of this node. */
export function encodeHello(hello: LinkHello): Uint8Array {
  const writer = new ByteWriter(128);
  writer.u32(magic);
  helloCodec.write(writer, hello);
  return writer.copy();
}

/** Undefined unless `bytes` begin with a valid hello. */
export function decodeHello(bytes: Uint8Array): LinkHello | undefined {
  const reader = new ByteReader(bytes);
  return unlessMalformed(() => (reader.u32() === magic ? helloCodec.read(reader) : undefined));
}

function helloFault(hello: LinkHello): string | undefined {
  if (!(hello.versionMin >= 1 && hello.versionMin <= hello.versionMax)) return "versions out of order";
  if (hello.featureLevelMin > hello.featureLevelMax) return "feature levels out of order";
  if (hello.nonce.length !== helloNonceBytes) return `a nonce of ${hello.nonce.length} bytes`;
  if (!isNodeName(hello.name)) return "not a node's name";
  return undefined;
}
