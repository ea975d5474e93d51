import { useLayoutEffect, useRef } from "react";

function shrinkToFit(text: HTMLElement, parent: HTMLElement) {
  text.style.fontSize = "";
  const { paddingLeft, paddingRight, columnGap } = getComputedStyle(parent);
  const room = [paddingLeft, paddingRight, columnGap].reduce((rest, length) => rest - (parseFloat(length) || 0), parent.clientWidth);
  let size = parseFloat(getComputedStyle(text).fontSize);
  // The widths of glyphs are rounded, so one step may not be enough.
  while (room > 0 && size > 1 && text.scrollWidth > room) {
    size *= Math.min(0.95, room / text.scrollWidth);
    text.style.fontSize = `${size}px`;
  }
}

/** Shrinks its font until it is no wider than its parent, whose width must not depend on the text. */
export function FittedText({ text, className = "" }: { text: string; className?: string }) {
  const ref = useRef<HTMLSpanElement>(null);
  useLayoutEffect(() => {
    const element = ref.current;
    const parent = element?.parentElement;
    if (!element || !parent) return;
    let frame = 0;
    // An observer must not resize its targets within the same frame.
    const observer = new ResizeObserver(() => {
      cancelAnimationFrame(frame);
      frame = requestAnimationFrame(() => shrinkToFit(element, parent));
    });
    observer.observe(parent);
    observer.observe(element);
    return () => {
      observer.disconnect();
      cancelAnimationFrame(frame);
    };
  }, [text]);
  return (
    <span ref={ref} className={`fitted ${className}`}>
      {text}
    </span>
  );
}
