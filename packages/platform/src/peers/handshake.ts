/**
 * The handshake by which two nodes authenticate a connection: each sends its identity with a fresh nonce, and then a
 * proof, computed over both messages, that it knows the cluster's secret. The dialler proves each secret that it has,
 * and the acceptor answers with one that they share. This code is pure except for the hash.
 *
 *   dialler                                acceptor
 *   hello          ──────────────────────▶
 *                  ◀──────────────────────  hello
 *   proofs         ──────────────────────▶  checked
 *                  ◀──────────────────────  proof, and welcome or refusal
 */
import { createHmac, timingSafeEqual } from "node:crypto";
import { clusterText, isJoiningName } from "@quipu/core";
import { type LinkHello, proofBytes } from "@quipu/protocol";

export type LinkRole = "dialler" | "acceptor";

export interface Transcript {
  readonly diallerHello: Uint8Array;
  readonly acceptorHello: Uint8Array;
  /** Keying material of the TLS connection, which prevents a man in the middle; empty without TLS. */
  readonly binding: Uint8Array;
}

/**
 * HMAC-SHA256 over both hellos as they were sent. It covers the role, so a proof cannot be reflected to its sender; the
 * nonces, so a proof cannot be replayed; and the versions, so an attacker cannot force an older one.
 */
export function proofOf(role: LinkRole, secret: string, transcript: Transcript): Uint8Array {
  const hmac = createHmac("sha256", secret).update(`quipu peer link, ${role}`);
  for (const part of [transcript.diallerHello, transcript.acceptorHello, transcript.binding]) {
    const length = Buffer.alloc(4);
    length.writeUInt32LE(part.length);
    hmac.update(length).update(part);
  }
  return hmac.digest();
}

/** Returns the first of `secrets` for which `proofs`, one after the other, has a proof. Undefined if there is none. */
export function provenSecret(
  proofs: Uint8Array,
  role: LinkRole,
  secrets: readonly string[],
  transcript: Transcript,
): string | undefined {
  if (proofs.length % proofBytes !== 0) return undefined;
  const given = Array.from({ length: proofs.length / proofBytes }, (_, at) =>
    proofs.subarray(at * proofBytes, (at + 1) * proofBytes),
  );
  return secrets.find((secret) => given.some((proof) => timingSafeEqual(proof, proofOf(role, secret, transcript))));
}

/** Returns an error text if the two nodes have no version of the stream in common. */
export function versionProblem(own: LinkHello, other: LinkHello): string | undefined {
  if (Math.min(own.versionMax, other.versionMax) >= Math.max(own.versionMin, other.versionMin)) return undefined;
  const range = ({ versionMin, versionMax }: LinkHello): string =>
    versionMin === versionMax ? `${versionMin}` : `${versionMin} to ${versionMax}`;
  return `no common version: ${other.name} speaks ${range(other)}, ${own.name} speaks ${range(own)}`;
}

/** From version 3 on, the dialler accepts datagrams too, and expects that a pong waits for one. */
export function isDuplex(own: LinkHello, other: LinkHello): boolean {
  return Math.min(own.versionMax, other.versionMax) >= 3;
}

/** Returns why these two nodes must not connect, or undefined if they may. */
export function mismatchOf(own: LinkHello, other: LinkHello): string | undefined {
  // All nodes may have the same --join, so a joining node also asks itself.
  if (own.process === other.process) return isJoiningName(own.name) ? undefined : `${own.name} has connected to itself`;
  if (own.name === other.name) return `another process is running as ${own.name}`;
  if (own.cluster !== 0 && other.cluster !== 0 && own.cluster !== other.cluster) {
    return `${other.name} belongs to cluster ${clusterText(other.cluster)}, ${own.name} to cluster ${clusterText(own.cluster)}`;
  }
  if (own.node !== 0 && own.node === other.node && own.cluster === other.cluster) {
    return `${other.name} has node number ${other.node}, which is the number of ${own.name}`;
  }
  return undefined;
}

/** Makes text from another node safe for one line of a log. */
export function printable(text: string): string {
  return text.replaceAll(/[^\x20-\x7e]/g, "?");
}
