/**
 * Shared by both parts of the conformance suite for external services: two clients with one prefix, and test values
 * that reveal mistakes.
 */
import type { ExternalService } from "../engines/external/service.ts";

/** Two clients with one prefix that holds no keys. */
export interface Clients {
  readonly one: ExternalService;
  readonly other: ExternalService;
  readonly isSilentWhenClosed: boolean;
}

export type WithClients = (body: (clients: Clients) => Promise<void>) => Promise<void>;

export const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

export const text = (value: Uint8Array | undefined): string | undefined =>
  value === undefined ? undefined : new TextDecoder().decode(value);

/** Returns varying bytes, so that a piece in the wrong place is noticed. */
export const large = (length: number): Uint8Array => Uint8Array.from({ length }, (_, i) => (i * 31 + (i >> 8)) & 255);

/** Compares values of a megabyte, for which a matcher that searches for the first difference is too slow. */
export const isEqual = (left: Uint8Array | undefined, right: Uint8Array): boolean =>
  left?.length === right.length && left.every((byte, i) => byte === right[i]);
