// Reading rows of the offload table.

package main

import (
	"fmt"
	"strconv"
	"strings"
)

// header is the beginning of the table, and fixes the meaning of its columns.
const header = "| workload | apiserver CPU s: direct | with weir | its requests: direct | with weir |"

type row struct {
	title    string
	cpu      pair
	requests pair
}

type pair struct{ direct, withWeir figure }

// figure is a cell, as the table prints it and as a number.
type figure struct {
	text  string
	value float64
}

// parseRows returns, for each fragment, the one row that contains it.
func parseRows(page string, fragments []string) ([]row, error) {
	_, table, found := strings.Cut(page, header)
	if !found {
		return nil, fmt.Errorf("no table begins with %q", header)
	}
	table, _, _ = strings.Cut(table, "\n\n")
	var rows []row
	for _, fragment := range fragments {
		var lines []string
		for line := range strings.Lines(table) {
			if strings.Contains(line, fragment) {
				lines = append(lines, line)
			}
		}
		if len(lines) != 1 {
			return nil, fmt.Errorf("%d rows contain %q; change chartedRows so that one does", len(lines), fragment)
		}
		parsed, err := parseRow(lines[0])
		if err != nil {
			return nil, fmt.Errorf("the row with %q: %w", fragment, err)
		}
		rows = append(rows, parsed)
	}
	return rows, nil
}

func parseRow(line string) (row, error) {
	cells := strings.Split(strings.Trim(line, "| \n"), " | ")
	var figures [4]figure
	if len(cells) <= len(figures) {
		return row{}, fmt.Errorf("it has only %d cells", len(cells))
	}
	for i := range figures {
		text := cells[i+1]
		value, err := strconv.ParseFloat(strings.ReplaceAll(text, ",", ""), 64)
		if err != nil {
			return row{}, err
		}
		figures[i] = figure{text, value}
	}
	return row{
		title:    strings.ReplaceAll(cells[0], "`", ""),
		cpu:      pair{figures[0], figures[1]},
		requests: pair{figures[2], figures[3]},
	}, nil
}
