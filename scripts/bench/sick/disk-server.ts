/**
 * A program that serves one file over FUSE, with syncs as slow as it is told. virtual-disk.ts puts a loop device on that
 * file. Arguments: the mount point, the image that has the bytes, and a file with the milliseconds that a sync takes.
 * The messages are those of version 7.31 in Linux' include/uapi/linux/fuse.h.
 */
import { execFileSync } from "node:child_process";
import { fstatSync, openSync, readFileSync, readSync, writeSync, writevSync } from "node:fs";

const opcodes = { getAttributes: 3, open: 14, read: 15, write: 16, sync: 20, init: 26, interrupt: 36 } as const;
const requestHeaderBytes = 40;
/** The fields of a write, before its data. */
const writeFieldsBytes = 40;
const writeBytesMax = 128 * 1024;
const regularFileMode = 0o100600;
const notImplemented = -38;
const bigWritesFlag = 1 << 5;
const directIoFlag = 1;

const [mountPoint = "", imageFile = "", syncMsFile = ""] = process.argv.slice(2);
const image = openSync(imageFile, "r+");
const device = openSync("/dev/fuse", "r+");
const neverNotified = new Int32Array(new SharedArrayBuffer(4));

/** Returns a structure of `bytes` bytes, which is zero but for these 32-bit fields, given by their offsets. */
function structure(bytes: number, fields: Readonly<Record<number, number>>): Buffer {
  const buffer = Buffer.alloc(bytes);
  for (const [offset, value] of Object.entries(fields)) buffer.writeUInt32LE(value, Number(offset));
  return buffer;
}

/** Returns the body of the reply, or undefined for an operation that the kernel can do without. */
function execute(opcode: number, body: Buffer): Buffer | undefined {
  const range = (): readonly [number, number] => [body.readUInt32LE(16), Number(body.readBigUInt64LE(8))];
  switch (opcode) {
    case opcodes.init:
      return structure(64, { 0: 7, 4: 31, 12: bigWritesFlag, 20: writeBytesMax });
    case opcodes.getAttributes: {
      // Valid for a day; inode 1; one link.
      const attributes = structure(104, { 0: 86_400, 16: 1, 76: regularFileMode, 80: 1 });
      attributes.writeBigUInt64LE(fstatSync(image, { bigint: true }).size, 24);
      return attributes;
    }
    case opcodes.open:
      return structure(16, { 8: directIoFlag });
    case opcodes.read: {
      const [length, position] = range();
      const data = Buffer.alloc(length);
      return data.subarray(0, readSync(image, data, 0, length, position));
    }
    case opcodes.write:
      return structure(8, { 0: writeSync(image, body, writeFieldsBytes, ...range()) });
    case opcodes.sync:
      // The image itself is never synced, so the disk of the machine adds nothing.
      Atomics.wait(neverNotified, 0, 0, Number(readFileSync(syncMsFile, "latin1")));
      return Buffer.alloc(0);
    default:
      return undefined;
  }
}

const options = `fd=3,rootmode=${regularFileMode.toString(8)},user_id=0,group_id=0`;
execFileSync(
  "mount",
  ["--internal-only", "--no-canonicalize", "-t", "fuse", "-o", options, "quipu-bench", mountPoint],
  {
    stdio: ["ignore", "inherit", "inherit", device],
  },
);
writeSync(1, "mounted\n");

const request = Buffer.alloc(2 * writeBytesMax);
for (;;) {
  const length = readSync(device, request);
  const opcode = request.readUInt32LE(4);
  if (opcode === opcodes.interrupt) continue;
  const body = execute(opcode, request.subarray(requestHeaderBytes, length));
  const header = structure(16, { 0: 16 + (body?.length ?? 0) });
  header.writeInt32LE(body === undefined ? notImplemented : 0, 4);
  // The id of the request.
  request.copy(header, 8, 8, 16);
  writevSync(device, body === undefined ? [header] : [header, body]);
}
