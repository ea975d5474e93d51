const NUMBER = /^[+-]?(\d+\.?\d*(e[+-]?\d+)?|Inf|NaN)$/i;

/** Quotes a cell. An apostrophe keeps spreadsheets from running text as a formula. */
function cell(text: string): string {
  if (NUMBER.test(text)) return text;
  const safe = /^\s*[=+\-@]|^[\t\r\n]/.test(text) ? `'${text}` : text;
  return `"${safe.replaceAll('"', '""')}"`;
}

export function downloadCsv(name: string, rows: string[][]) {
  const lines = rows.map((row) => `${row.map(cell).join(",")}\r\n`);
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(lines, { type: "text/csv" }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
