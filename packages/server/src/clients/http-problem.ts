/** Errors over HTTP: problem documents (RFC 9457) with the additional members `code`, `outcome` and `refusal`. */
import {
  errorCatalogue,
  type ErrorCode,
  type Frozen,
  InternalError,
  QuipuError,
  type RefusalFields,
} from "@quipu/core";
import type { FastifyError, FastifyReply, FastifySchemaValidationError } from "fastify";
import { z } from "zod";

export const problemMediaType = "application/problem+json";

export type Problem = Frozen<z.infer<typeof problemSchema>>;

const refusalSchema = z.object({
  key: z.string().describe("The counter or hash that rejected the request, or the id of a hold that has ended"),
  field: z.string().optional(),
  isTruncated: z.boolean().optional().describe("The key or field is truncated to its first 1,024 bytes"),
  bound: z.enum(["min", "max"]).optional().describe("The bound that the change would cross"),
  available: z
    .string()
    .optional()
    .describe("The amount left before that bound, excluding what other holds have reserved"),
  windowEndMs: z
    .string()
    .optional()
    .describe("When the current window ends, or with a rate, when the amount fits, in Unix milliseconds"),
  neverFits: z.boolean().optional().describe("The amount is larger than the burst of a rate, so no retry can succeed"),
  holdEndMs: z.string().optional().describe("When the first hold on the counter expires, in Unix milliseconds"),
  state: z.enum(["settled", "released", "expired", "gone"]).optional().describe("How the hold ended"),
  operation: z.number().int().optional().describe("The zero-based index of the operation in its transaction"),
});

function refusalOf({ available, windowEndMs, holdEndMs, ...others }: RefusalFields): z.infer<typeof refusalSchema> {
  const times = { windowEndMs: windowEndMs?.toString(), holdEndMs: holdEndMs?.toString() };
  return { ...others, available: available?.toString(), ...times };
}

export const problemSchema = z
  .object({
    type: z.string().describe("The section of docs/reference/errors.md that describes the code"),
    title: z.string(),
    status: z.number().int(),
    detail: z.string(),
    code: z.enum(Object.keys(errorCatalogue) as [ErrorCode, ...ErrorCode[]]),
    outcome: z
      .enum(["definite", "unknown"])
      .describe("definite: the change was not made; unknown: it may have been made"),
    refusal: refusalSchema.optional(),
  })
  .meta({ id: "Problem" });

/** The schema of a reply that is always an error. */
export const problemReply = {
  description: "The code identifies the error, and the outcome says whether anything changed",
  content: { "application/problem+json": { schema: problemSchema } },
};

/** The errors of every route, for its schema. */
export const problems = { "4xx": problemReply, "5xx": problemReply };

/** The number of seconds after which a client should retry. */
const retryAfterSeconds = 1;

/** Returns the problem document for an error. Pass `status` if HTTP has a more exact one than the error catalogue. */
export function problemOf(error: QuipuError, status: number = errorCatalogue[error.code].status): Problem {
  return {
    type: `urn:quipu:error:${error.code}`,
    title: errorCatalogue[error.code].summary,
    status,
    detail: error.message,
    code: error.code,
    outcome: error.outcome,
    ...(error.refusal === undefined ? {} : { refusal: refusalOf(error.refusal) }),
  };
}

/** Adds the member `error`, which clients of Upstash's REST protocol expect. */
export function withError(problem: Problem): Problem & { readonly error: string } {
  return { error: `ERR ${problem.detail}`, ...problem };
}

const codes = new WeakMap<FastifyReply, ErrorCode>();

/** Returns the code of the problem that was sent, for metrics. Undefined if the reply was no problem document. */
export function codeOf(reply: FastifyReply): ErrorCode | undefined {
  return codes.get(reply);
}

export function sendProblem(reply: FastifyReply, problem: Problem): FastifyReply {
  codes.set(reply, problem.code === "INDOUBT" && problem.status === 500 ? "INTERNAL" : problem.code);
  if (problem.status === 503) void reply.header("retry-after", String(retryAfterSeconds));
  if (problem.status === 401) void reply.header("www-authenticate", 'Bearer realm="quipu"');
  // Serialized here, because the reply schemas of the route do not fit this media type.
  return reply.status(problem.status).type(problemMediaType).serializer(JSON.stringify).send(problem);
}

/** The words for each part of a request, and for one of its values. */
const requestParts = {
  body: ["the body", "the field"],
  querystring: ["the query", "the query parameter"],
  params: ["the path", "the path parameter"],
  headers: ["the headers", "the header"],
} as const;

/** Describes every mistake in a part of a request, as in `the field "changes[0].delta" is missing`. */
export function validationError(
  mistakes: readonly FastifySchemaValidationError[],
  part: keyof typeof requestParts,
): Error {
  const [whole, value] = requestParts[part];
  const texts = mistakes.map(({ instancePath, message = "" }) => {
    const name = instancePath
      .slice(1)
      .replaceAll(/\/(\d+)(?=\/|$)/g, "[$1]")
      .replaceAll("/", ".");
    const subject = name === "" ? whole : `${value} "${name}"`;
    const why = message
      .replace(/^Invalid (?:input|option|string): /, "")
      .replace(/^[A-Z](?=[a-z])/, (letter) => letter.toLowerCase());
    return why.endsWith("received undefined") ? `${subject} is missing` : `${subject} is invalid (${why})`;
  });
  return new Error(texts.join("; "));
}

/** Converts errors of the framework, such as a body that is too large or invalid JSON. */
export function problemOfFailure(error: FastifyError | Error): Problem {
  if (error instanceof InternalError) return problemOf(error, 500);
  if (error instanceof QuipuError) return problemOf(error);
  const status = "statusCode" in error && typeof error.statusCode === "number" ? error.statusCode : 500;
  if (status === 415) {
    const text = "send the body as JSON, with the header Content-Type: application/json";
    return problemOf(new QuipuError("INVALID_ARGUMENT", text), status);
  }
  // The message of a validation lists every mistake.
  if (status >= 400 && status < 500)
    return problemOf(new QuipuError("INVALID_ARGUMENT", error.message.slice(0, 2_000)), status);
  // This is a bug in the server, so it is unknown how far the request got.
  return problemOf(new InternalError(error, "unknown"), 500);
}
