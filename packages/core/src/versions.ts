/** Refuses data that this version of Quipu cannot use, with the same errors and advice wherever it is found. */
import { QuipuError } from "./errors.ts";

/** The numbers of a format, or the feature levels, that a version supports. Both ends are included. */
export interface VersionRange {
  readonly min: number;
  readonly max: number;
}

/**
 * Checks a format number or a feature level. Call it before anything is changed.
 *
 * @param what The data and the kind of number, such as "the data directory has format".
 * @throws {QuipuError} VERSION_TOO_OLD if `found` is above the supported numbers, and VERSION_TOO_NEW if it is below.
 */
export function requireSupported(what: string, found: number, supported: VersionRange | number): void {
  const error = versionError(what, found, supported);
  if (error !== undefined) throw error;
}

/** Returns the error that {@link requireSupported} throws, or undefined if `found` is supported. */
export function versionError(what: string, found: number, supported: VersionRange | number): QuipuError | undefined {
  const { min, max } = typeof supported === "number" ? { min: supported, max: supported } : supported;
  if (found > max) {
    const text = `this version of Quipu is too old: ${what} ${found}, and this version supports up to ${max}`;
    return new QuipuError("VERSION_TOO_OLD", `${text}. Install a newer version`);
  }
  if (found >= min) return undefined;
  const text = `this version of Quipu is too new: ${what} ${found}, and this version requires at least ${min}`;
  return new QuipuError(
    "VERSION_TOO_NEW",
    `${text}. Run an older version, and finish each upgrade before starting the next`,
  );
}

/** Returns the error for data of a build before 1.0.0, such as "the backup ID". No release reads it. */
export function fromEarlyBuild(what: string): QuipuError {
  const next = "To move it, run this in a clone of the repository: npm run migrate -- OLD NEW";
  return new QuipuError(
    "VERSION_TOO_NEW",
    `${what} is from a build before Quipu 1.0.0, and was left as it is. ${next}`,
  );
}

/** True for the errors of {@link requireSupported}. The data is intact, so nothing may repair or replace it. */
export function isVersionError(error: unknown): boolean {
  return error instanceof QuipuError && (error.code === "VERSION_TOO_OLD" || error.code === "VERSION_TOO_NEW");
}
