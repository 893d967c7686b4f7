// The geometry of the charts. Both axes run from 0 to 100, and y points down, as in SVG.

/** A null value is a gap in the line. */
export type Sample = [x: number, value: number | null];

/** Returns the top of the y axis: the smallest of 1, 2, 5, 10, 20, … that is at least `peak`. */
export function axisMax(peak: number): number {
  const magnitude = 10 ** Math.floor(Math.log10(Math.max(1, peak)));
  return magnitude * ([1, 2, 5].find((factor) => factor * magnitude >= peak) ?? 10);
}

const point = (x: number, value: number, max: number) => `${+x.toFixed(2)},${+(100 - (100 * value) / max).toFixed(2)}`;

/** Each segment starts with a zero-length line, so that an isolated sample is drawn as a dot. */
export function linePath(samples: Sample[], max: number): string {
  const steps = samples.map(([x, value], index) => {
    if (value === null) return "";
    return typeof samples[index - 1]?.[1] === "number" ? `L${point(x, value, max)}` : `M${point(x, value, max)}h0`;
  });
  return steps.join("");
}

export const barPath = (samples: Sample[], max: number) =>
  samples.map(([x, value]) => (value ? `M${point(x, value, max)}V100` : "")).join("");
