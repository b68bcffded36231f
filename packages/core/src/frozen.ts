/** A JSON value that is readonly at every depth, such as the type of a document that a schema describes. */
export type Frozen<Value> = Value extends object ? { readonly [Name in keyof Value]: Frozen<Value[Name]> } : Value;
