/**
 * Handles If-Match and If-None-Match (RFC 9110 §13.1). The ETag of a counter is its version, in quotes.
 *
 * A proxy that compresses replies changes the tag: nginx and Envoy make it weak (`W/"2-1"`), and Apache and Caddy
 * append the encoding (`"2-1-gzip"`). By the RFC, If-Match would then never hold, since a weak tag says that the bytes
 * may differ. But our tag identifies the version of a number and not bytes, so a changed tag still names exactly one
 * version, and is accepted as that version.
 */
import { lsn, QuipuError } from "@quipu/core";
import type { Position } from "@quipu/state";

/** The precondition of a request. If both fields are undefined, there is none. */
export interface Precondition {
  readonly version?: Position;
  readonly exists?: boolean;
}

export interface PreconditionHeaders {
  readonly "if-match"?: string | undefined;
  readonly "if-none-match"?: string | undefined;
}

/** Matches one of our tags, perhaps with an encoding that a proxy has appended. */
const ourTag = /^(\d{1,15})-(\d{1,9})(?:-(?:gzip|br|zstd|deflate))?$/;
/** Matches a list of tags (RFC 9110 §8.8.3), which may have empty elements. */
const tagList = /^[\t ]*(?:(?:W\/)?"[^"]*"[\t ]*)?(?:,[\t ]*(?:(?:W\/)?"[^"]*"[\t ]*)?)*$/;

export function preconditionOf(headers: PreconditionHeaders): Precondition {
  const { "if-match": ifMatch, "if-none-match": ifNoneMatch } = headers;
  if (ifNoneMatch !== undefined && ifNoneMatch.trim() !== "*") {
    throw new QuipuError(
      "INVALID_ARGUMENT",
      `If-None-Match: a change takes only *, "there is no such counter"; to change one version, send it in If-Match`,
    );
  }
  if (ifMatch === undefined) return ifNoneMatch === undefined ? {} : { exists: false };
  if (ifNoneMatch !== undefined) {
    throw new QuipuError(
      "PRECONDITION_FAILED",
      "If-Match requires that the counter exists, and If-None-Match that it does not; send only one of them",
    );
  }
  if (ifMatch.trim() === "*") return { exists: true };
  const newest = versionsIn("If-Match", ifMatch).reduce<Position | undefined>(laterOf, undefined);
  if (newest === undefined) {
    throw new QuipuError("INVALID_ARGUMENT", `If-Match: ${ifMatch} is not a version of a counter, such as "12-1"`);
  }
  // Versions only grow, so only the newest version that the client has seen can be the current one.
  return { version: newest };
}

/** True if the If-None-Match header of a read says that the client already has this version. */
export function isKnown(ifNoneMatch: string | undefined, version: string): boolean {
  if (ifNoneMatch === undefined) return false;
  if (ifNoneMatch.trim() === "*") return true;
  return versionsIn("If-None-Match", ifNoneMatch).some((known) => `${known.lsn}-${known.index}` === version);
}

/** Parses the versions in a list of tags. Foreign tags are ignored, because no counter has them. */
function versionsIn(header: string, list: string): readonly Position[] {
  const tags = tagList.test(list) ? [...list.matchAll(/"([^"]*)"/g)].map(([, tag]) => tag as string) : [];
  if (tags.length === 0) {
    throw new QuipuError("INVALID_ARGUMENT", `${header}: expected versions in quotes, as in "12-1", or *`);
  }
  return tags.flatMap((tag) => {
    const match = ourTag.exec(tag);
    return match === null ? [] : [{ lsn: lsn(Number(match[1])), index: Number(match[2]) }];
  });
}

function laterOf(newest: Position | undefined, version: Position): Position {
  if (newest === undefined || version.lsn > newest.lsn) return version;
  return version.lsn === newest.lsn && version.index > newest.index ? version : newest;
}
