/**
 * Checks requests and replies against their zod schemas. Each schema is compiled at its first use, because compiling all of
 * them would delay the start.
 */
import type { FastifySchemaCompiler, FastifySerializerCompiler } from "fastify";
import { validatorCompiler as checkerOf } from "fastify-type-provider-zod";
import { z } from "zod";

export const validatorCompiler: FastifySchemaCompiler<z.ZodType> = (route) => {
  let check: ReturnType<typeof checkerOf> | undefined;
  return (data: unknown) => {
    const result = (check ??= checkerOf({ ...route, schema: z.compile(route.schema) }))(data);
    // If it got the checked headers back, Fastify would merge them with the others at every access.
    return route.httpPart === "headers" && !("error" in (result as object)) ? true : result;
  };
};

/** A reply loses the fields that its schema lacks. One that does not fit is an internal error. */
export const serializerCompiler: FastifySerializerCompiler<z.ZodType> = ({ schema }) => {
  let compiled: z.ZodType | undefined;
  return (reply) => JSON.stringify((compiled ??= z.compile(schema)).parse(reply));
};
