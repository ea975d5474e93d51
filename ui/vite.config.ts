import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { defineConfig, type Plugin } from "vite";

/** Replaces the output with one flat directory of gzip files, which the binary embeds. */
const compress: Plugin = {
  name: "compress",
  writeBundle({ dir = "dist" }) {
    for (const path of ["index.html", ...readdirSync(join(dir, "assets")).map((name) => `assets/${name}`)]) {
      writeFileSync(join(dir, `${path.replace("assets/", "")}.gz`), gzipSync(readFileSync(join(dir, path)), { level: 9 }));
    }
    for (const path of ["index.html", "assets"]) rmSync(join(dir, path), { recursive: true });
  },
};

export default defineConfig(({ command }) => ({
  base: command === "build" ? "./" : "/ui/",
  plugins: [compress],
  build: {
    assetsInlineLimit: 0,
    reportCompressedSize: false,
    rollupOptions: {
      onwarn(warning, warn) {
        // The libraries mark their modules with "use client", which only server rendering needs.
        if (warning.code !== "MODULE_LEVEL_DIRECTIVE" && warning.code !== "SOURCEMAP_ERROR") warn(warning);
      },
    },
  },
  server: {
    host: "127.0.0.1",
    fs: { allow: [".", "../docs/operate"] },
    proxy: { "^/(?!ui/)|^/ui/settings.json": process.env.FLOTILLA_URL ?? "http://127.0.0.1:9480" },
  },
}));
