/** The version of this release. It equals `version` in every package.json; a test compares them. */
export const version: string = "2.0.0";
