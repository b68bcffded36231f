#!/bin/sh
# npm's `prepare` script. In a checkout, it builds the workspace. To install from a git URL, npm clones the repository into
# its cache, runs this script, and packs the clone. There, the script replaces the clone's files with those of the package
# `quipudb` (packages.ts), so that the user gets exactly what the tarball contains.
set -eu

clone=$(pwd -P)
if [ "${clone%/_cacache/tmp/git-clone??????}" = "$clone" ]; then
  # npm 10 prepares a checkout again for each `npx quipudb` in it.
  if [ "${npm_command-}" = exec ]; then exit 0; fi
  exec npm run --silent build
fi

# Before version 12, npm passes --global on to the `npm install` that it runs in the clone. That installs no
# dependencies, and puts a link to the clone where the package belongs. The link would dangle once the clone is gone.
unset npm_config_global npm_config_location
target=${npm_config_global_prefix-}/lib/node_modules/quipudb
if [ -L "$target" ] && [ "$(readlink -f "$target")" = "$clone" ]; then
  rm "$target"
  mkdir "$target"
fi
if [ ! -d node_modules ]; then npm ci --ignore-scripts --include=dev --include=optional; fi

npm run --silent packages
find . -mindepth 1 -maxdepth 1 ! -name release -exec rm -rf {} +
mv release/quipudb/* .
rm -r release
